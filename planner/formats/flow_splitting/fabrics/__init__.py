"""Parsers of network files: those of htsim, SNDlib and lldpd, and cable sheets."""
