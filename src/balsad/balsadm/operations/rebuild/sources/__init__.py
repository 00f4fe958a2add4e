"""Where the data of a new cluster comes from. interface.py defines a source, and kinds.py selects its kind."""
