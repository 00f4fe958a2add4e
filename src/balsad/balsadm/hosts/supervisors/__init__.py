"""One module or package for each kind of host. interface.py says what each of them provides."""
