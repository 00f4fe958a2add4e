"""The benchmark of breadth lists the worst gap first, and marks costs that grow faster than the input."""

from bench.breadth.ranking import Timing, rank


def test_rows_are_ranked_by_their_ratio_at_the_large_size():
    small = [Timing("linear", 0.3, 0.1), Timing("quadratic", 0.1, 0.1), Timing("noise", 0.0001, 0.0001)]
    large = [Timing("linear", 3.0, 1.0), Timing("quadratic", 10.0, 1.0), Timing("noise", 0.01, 0.0001)]

    rows = rank(small, large)

    assert [(row.large.name, row.large.ratio, row.is_superlinear) for row in rows] == [
        ("quadratic", 10.0, True),
        ("linear", 3.0, False),
        ("noise", 1.0, False),
    ]
