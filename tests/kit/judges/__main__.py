import sys

from tests.kit.judges import main

sys.exit(main(sys.argv[1:]))
