"""Parsers of the files that describe fabrics: htsim's, cable sheets and LLDP neighbours."""
