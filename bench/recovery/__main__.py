"""`python -m bench.recovery`."""

import sys

from bench.recovery.comparison import main

sys.exit(main(sys.argv[1:]))
