"""The measurements. Each module names its steps in `STEPS`, and docs/performance.md describes them."""

from ..run import Step
from . import (
    backups,
    beside_postgres,
    connections,
    files,
    ingest,
    policies,
    reads,
    restarts,
    scaling,
    shapes,
    suites,
    tsbs,
    writes,
)

GROUPS: dict[str, dict[str, Step]] = {
    "reads": reads.STEPS,
    "shapes": shapes.STEPS,
    "postgres": beside_postgres.STEPS,
    "scaling": scaling.STEPS,
    "suites": tsbs.STEPS | suites.STEPS,
    "writes": ingest.STEPS | writes.STEPS,
    "files": files.STEPS,
    "operations": backups.STEPS | restarts.STEPS | policies.STEPS | connections.STEPS,
}
STEPS = {name: step for steps in GROUPS.values() for name, step in steps.items()}
