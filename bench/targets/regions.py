"""The cost of a local table in a region whose strongly consistent table has lost both other regions."""

import cluster as clusters
from region import Region
from three_regions import NAMES, create_table, make_strong

from ..small_tables import ITEMS, compare_builds


def lose_other_regions(stator):
    """Gives the build under test a strongly consistent table, and kills its other regions. A baseline stays alone."""
    if stator.name == "baseline":
        return
    home, others = Region.of(stator.cluster), []
    try:
        for name in NAMES[1:]:
            (stator.folder / name).mkdir()
            others.append(Region(stator.folder / name, name))
            others[-1].node.binary = home.node.binary
            clusters.start(others[-1].cluster)
            home.link(others[-1])
        for other in others:
            other.wait_for_links(**{name: True for name in NAMES if name != other.name})
        create_table(home, "strong")
        make_strong([home, *others], "strong")
    finally:
        for other in others:
            other.cluster.kill()


def item_cost(run):
    for _ in range(run.rounds(3)):
        compare_builds(run, [["get"], ["put"]], ITEMS, prepare=lose_other_regions)
