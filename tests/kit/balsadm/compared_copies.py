"""Copies of the data as plain values, for tests of the table of situations."""

from balsad.balsadm.history.comparing.comparison import Comparison, Side


def own_keys(ours: int, theirs: int, common: int | None = 10) -> Comparison:
    """Two histories, with so many keys that only the cluster and only the copy has."""

    def side(prefix: bytes, count: int) -> Side:
        return Side(revision=100, key_count=20 + count, own=[b"%s%d" % (prefix, number) for number in range(count)])

    return Comparison(ours=side(b"/ours/", ours), theirs=side(b"/theirs/", theirs), common=common)
