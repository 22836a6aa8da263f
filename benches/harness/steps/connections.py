"""The time of a connection with TLS and SCRAM, and the memory of idle ones."""

import resource
import subprocess
import tempfile
import time
from pathlib import Path

from ..run import Run, Step


def connections(run: Run) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    with tempfile.TemporaryDirectory() as directory:
        setup = [str(run.binary), "cert", "setup", "--node=n1=127.0.0.1"]
        subprocess.run(setup, cwd=directory, check=True, capture_output=True)
        certs = Path(directory, "certs")

        node = run.meridian(f"node.certs={certs}/n1")
        node.url_options = {
            "sslmode": "verify-full",
            "sslrootcert": str(certs / "ca.crt"),
            "channel_binding": "require",
            "password": (certs / "meridian/password").read_text().strip(),
        }
        with node:
            before_mib = node.memory_mib("VmRSS")
            idle = []
            for _ in range(run.scaled(1000)):
                started = time.perf_counter()
                idle.append(node.connect(node.url()))
                run.record("a connection with TLS and SCRAM, ms", 1000 * (time.perf_counter() - started))
                idle[-1].execute("SELECT 1")
            run.record(f"{len(idle):,} idle connections, MiB", node.memory_mib("VmRSS") - before_mib)


STEPS: dict[str, Step] = {"connections": connections}
