"""The locations of sample data that tests in several directories read."""

from pathlib import Path

FORMAT_SAMPLES = Path(__file__).parents[1] / "compatibility" / "samples"
"""Files in each stored format of balsadm, as earlier releases wrote them."""

KUBERNETES_OBJECTS = Path(__file__).parent / "balsadm" / "objects.json"
"""Objects as an API server stores them. tools/kubernetes produces the file."""
