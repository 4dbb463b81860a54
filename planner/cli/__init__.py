"""The command line: one module per subcommand; results go to stdout, all else to stderr."""
