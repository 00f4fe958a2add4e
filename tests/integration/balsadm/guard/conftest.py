from tests.kit.balsadm.guard_fixtures import clusters, hook  # noqa: F401
