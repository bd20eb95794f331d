"""The arithmetic: medians over rounds, ratios, and who is first."""
import math
import statistics


def quantile(values, q):
    """The smallest value that at least the part q of all does not exceed."""
    ordered = sorted(values)
    if not ordered or not 0 <= q <= 1:
        raise ValueError("a quantile of nothing, or not between 0 and 1")
    return ordered[max(0, math.ceil(q * len(ordered)) - 1)]


def median(values):
    return statistics.median(values)


def ratio(values, others):
    """The median of the rounds' own ratios; None where there is nothing to
    compare with. Both must be of the same rounds."""
    if not others or len(values) != len(others) or 0 in others:
        return None
    return median([a / b for a, b in zip(values, others)])


def rank(medians, more_is_better):
    """Names, the best first."""
    return sorted(medians, key=medians.get, reverse=more_is_better)


def behind(ours, best, more_is_better):
    """How many times the best is better than ours: 1 or more."""
    if min(ours, best) <= 0:
        return math.inf if ours != best else 1.0
    return best / ours if more_is_better else ours / best
