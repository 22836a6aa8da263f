"""Runs the containers of compose.yaml and of the chart without an engine, each as a process with the image's user
and environment, and with a network and mounts of its own. `.ci/containers` starts this in new namespaces."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

import yaml

HERE = Path(__file__).resolve().parent
ROOT, MONITORING = HERE.parent.parent, HERE.parent / "monitoring"
WORK = Path(tempfile.mkdtemp(prefix="meridian-containers-"))
PATIENCE_S = 120
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# The context that the Pod Security Standard `restricted` demands, and that `start` imitates.
RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}

# The instructions of the Dockerfile's last stage.
STAGE = (HERE / "Dockerfile").read_text().replace("\\\n", "").split("\nFROM ")[-1]
IMAGE = dict(line.split(" ", 1) for line in STAGE.splitlines()[1:] if not line.startswith("#"))
USER, GROUP = IMAGE["USER"].split(":")


def shell(line, **options):
    return subprocess.run(["sh", "-ec", line], check=True, stdout=subprocess.PIPE, text=True, **options).stdout.strip()


def until(what, ask):
    deadline, answer = time.monotonic() + PATIENCE_S, None
    while time.monotonic() < deadline:
        try:
            if answer := ask():
                return answer
        except OSError as error:
            answer = error
        time.sleep(0.2)
    raise AssertionError(f"not in time: {what}: {answer}")


def get(url):
    with HTTP.open(url, timeout=5) as response:
        return response.read().decode()


def add_host(name):
    hosts = Path("/etc/hosts").read_text()
    number = len(hosts.splitlines()) + 1
    Path("/etc/hosts").write_text(f"{hosts}10.99.0.{number} {name}\n")
    shell(f"""
        ip netns add {name}
        ip link add v{number} master nodes up type veth peer name eth0 netns {name}
        ip -n {name} address add 10.99.0.{number}/24 dev eth0
        ip -n {name} link set eth0 up
        ip -n {name} link set lo up""")


def volume(name):
    """A volume as Docker makes it: with the owner of the image's directory."""
    (WORK / name).mkdir(exist_ok=True)
    os.chown(WORK / name, int(USER), int(GROUP))
    return WORK / name


def start(host, arguments, environment, mounts, entrypoint=None):
    """`mounts` has a source, a target, and whether it is read-only."""
    lines = ["mount -t tmpfs none /var/lib", "mount -t tmpfs none /run", IMAGE["RUN"]]
    lines += [f"mount --bind {'-r' if is_fixed else ''} {source} {target}" for source, target, is_fixed in mounts]
    seccomp = shlex.join([sys.executable, str(ROOT / ".ci/without-io-uring")])
    user = f"setpriv --reuid {USER} --regid {GROUP} --clear-groups --bounding-set -all"
    lines.append(f'cd / && ulimit -l 64 && exec {seccomp} {user} "$@"')
    variables = dict(pair.split("=") for pair in IMAGE["ENV"].split()) | environment
    variables["PATH"] = f"{WORK}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    command = (entrypoint or json.loads(IMAGE["ENTRYPOINT"])) + (arguments or json.loads(IMAGE["CMD"]))
    with open(WORK / f"{host}.log", "a") as log:
        entry = ["ip", "netns", "exec", host, "sh", "-ec", "\n".join(lines), "sh"]
        return subprocess.Popen(entry + command, env=variables, stdout=log, stderr=log)


def stop(processes):
    for process in processes:
        process.terminate()
    assert all(process.wait(PATIENCE_S) == 0 for process in processes)


def client(host, certs):
    """Runs SQL with the password, and verifies the node's name."""
    target = f"host={host} port=5433 user=meridian sslmode=verify-full sslrootcert={certs}/ca.crt"
    environment = os.environ | {"PGPASSWORD": (certs / "meridian/password").read_text().strip()}
    return lambda sql: shell(shlex.join(["psql", "-XAtq", target, "-c", sql]), env=environment)


def check_cluster(sql, is_new):
    if is_new:
        sql("CREATE TABLE m (time timestamptz NOT NULL, v int) WITH (tsdb.hypertable)")
        sql("INSERT INTO m VALUES (now(), 7)")
    assert sql("SELECT v FROM m") == "7"
    safety = "SELECT may_lose_data_node AND may_lose_access_node FROM meridian_information.safety"
    until("any node may be lost", lambda: sql(safety) == "t")
    assert sql("SELECT count(*) FROM meridian_information.node_load") == "6"


def test_image():
    add_host("alone")
    node = start("alone", [], {}, [(volume("alone"), "/var/lib/meridian", False)])
    until("the image's own command", lambda: get("http://alone:5436/health/ready"))
    assert "main.js" in get("http://alone:5434/")
    stop([node])


def test_compose():
    services = json.loads(shell(f"docker-compose --file {HERE}/compose.yaml config --format json"))["services"]

    def run(name):
        service = services[name]
        mounts = [
            (volume(of["source"]) / of.get("volume", {}).get("subpath", ""), of["target"], of.get("read_only"))
            for of in service["volumes"]
        ]
        return start(name, service["command"], service.get("environment", {}), mounts, service.get("entrypoint"))

    for name in services:
        add_host(name)
    for is_new in (True, False):
        assert run("certs").wait() == 0
        nodes = {name: run(name) for name, service in services.items() if "restart" in service}
        assert run("init").wait() == 0
        for name in nodes:
            until(f"{name} is ready", lambda name=name: get(f"http://{name}:5436/health/ready"))
        check_cluster(client("an2", WORK / "certs"), is_new)
        if not is_new:
            check_monitoring(client("an1", WORK / "certs"), nodes.pop("dn3"))
        stop(nodes.values())


def check_monitoring(sql, victim):
    directory = shutil.copytree(MONITORING, WORK / "monitoring")
    (directory / "prometheus.yml").write_text((directory / "prometheus.yml").read_text().replace("15s", "2s"))
    with open(WORK / "prometheus.log", "w") as log:
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address=127.0.0.1:9090"]
        prometheus = subprocess.Popen(["prometheus", *flags], cwd=directory, stderr=log)

    def query(expression):
        expression = expression.replace("$job", "meridian").replace("$__rate_interval", "1m")
        answer = get("http://127.0.0.1:9090/api/v1/query?" + urllib.parse.urlencode({"query": expression}))
        return [series for series in json.loads(answer)["data"]["result"] if series["value"][1] != "NaN"]

    until("six nodes are scraped", lambda: len(query("meridian_build_info")) == 6)
    sql("SELECT add_retention_policy('m', INTERVAL '1 year')")
    sql("INSERT INTO m VALUES (now(), 8)")
    # These containers share no store, so there is no backup. The tests of backups read its metric.
    absent = "meridian_backup_age_seconds"
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    expressions = [target["expr"] for panel in panels for target in panel["targets"]]
    expressions += re.findall(r"meridian_(?!information)\w+", (MONITORING / "alerts.yml").read_text())
    for expression in expressions:
        until(expression, lambda expression=expression: query(expression) or absent in expression)
    assert not query('ALERTS{severity="critical", alertname!~"MeridianDisk.*"}')
    victim.kill()
    for alert in ('MeridianNodeDown", node="dn3', 'MeridianProcessDown", instance="dn3:5436'):
        until(alert, lambda alert=alert: query(f'ALERTS{{alertname="{alert}"}}'))
    stop([prometheus])


def install_chart() -> str:
    """Runs the commands of the manual, with a stand-in for kubectl that writes secrets as the kubelet would. Returns
    what its `helm install` would install."""
    manual = (ROOT / "docs/operating/containers.md").read_text()
    kubectl = f"""kubectl() {{
        [ "$1 $2" = "create secret" ] || return 0
        install -D -m 0440 -g {GROUP} -t "$4" "${{5#--from-file=}}"/*
    }}"""
    helm = f"""helm() {{
        [ "$1" = install ] && shift && (cd {ROOT} && command helm template "$@") >installed.yaml
    }}"""
    (WORK / "secrets").mkdir()
    commands = next(block for block in re.findall(r"```sh\n(.*?)```", manual, re.S) if "create secret" in block)
    shell(f"PATH={WORK}/bin:$PATH\n{kubectl}\n{helm}\n{commands}", cwd=WORK / "secrets")
    return (WORK / "secrets/installed.yaml").read_text()


def test_chart_values() -> None:
    def render(*flags: str) -> subprocess.CompletedProcess[str]:
        command = ["helm", "template", "meridian", str(HERE / "chart"), *flags]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    assert "must not exceed" in render("--set=data.replicas=1").stderr
    assert "escape the dot" in render("--set=settings.backup.url=s3://b").stderr
    assert "kind: Job" not in render("--is-upgrade").stdout

    settings = {"backup.url": 's3://b/"x', "s3.checksums": True, "sql.connections": 2000000}
    values = {"settings": settings, "environmentSecret": "keys", "serviceAccountName": "db"}
    values |= {"access": {"replicas": 5, "storageClassName": "fast", "nodeSelector": {"disk": "ssd"}}}
    (WORK / "values.json").write_text(json.dumps(values))
    rendered = render(f"--values={WORK}/values.json").stdout
    (WORK / "rendered.yaml").write_text(rendered)
    shell(f"kubernetes-validate --strict --quiet {WORK}/rendered.yaml")
    [variables] = [of["data"] for of in yaml.safe_load_all(rendered) if of["kind"] == "ConfigMap"]
    assert variables["MERIDIAN_CLUSTER__JOIN"].endswith(",access-3.meridian:5435,access-4.meridian:5435")
    given = [variables[f"MERIDIAN_{name.replace('.', '__').upper()}"] for name in settings]
    assert given == ['s3://b/"x', "true", "2000000"]


def test_kubernetes():
    objects = list(yaml.safe_load_all(install_chart()))
    of_kind = lambda kind: [of for of in objects if of["kind"] == kind]  # noqa: E731
    config_maps = {of["metadata"]["name"]: of["data"] for of in of_kind("ConfigMap")}

    def run(pod, host, owner):
        spec = owner["spec"]["template"]["spec"]
        [container], variables = spec["containers"], {}
        assert container["securityContext"] == RESTRICTED and spec["securityContext"]["runAsNonRoot"], pod
        expand = lambda text: re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)  # noqa: E731
        for source in container.get("envFrom", []):
            variables |= config_maps[source["configMapRef"]["name"]]
        # A label that the pod lacks gives an empty variable.
        zone = "" if pod.endswith("0") else f"zone-{pod[-1]}"
        fields = {"metadata.name": pod, "metadata.labels['topology.kubernetes.io/zone']": zone}
        for variable in container["env"]:
            source = variable.get("valueFrom", {}).get("fieldRef")
            variables[variable["name"]] = fields[source["fieldPath"]] if source else expand(variable["value"])
        secrets = {of["name"]: WORK / "secrets" / of["secret"]["secretName"] for of in spec["volumes"]}
        mounts = [
            (secrets.get(of["name"]) or volume(pod), of["mountPath"], of.get("readOnly"))
            for of in container["volumeMounts"]
        ]
        return start(host, [expand(argument) for argument in container["args"]], variables, mounts)

    pods = [
        (pod := f"{owner['metadata']['name']}-{number}", f"{pod}.{owner['spec']['serviceName']}", owner)
        for owner in of_kind("StatefulSet")
        for number in range(owner["spec"]["replicas"])
    ]
    # Only evictions obey the budgets. The controller's own update would take a pod while another one is down.
    for owner in of_kind("StatefulSet"):
        assert owner["spec"]["updateStrategy"] == {"type": "OnDelete"}
    for host in ["job"] + [host for _, host, _ in pods]:
        add_host(host)
    for is_new in (True, False):
        job = run("init", "job", *of_kind("Job"))
        nodes = [run(*pod) for pod in pods]
        assert job.wait() == 0
        for _, host, owner in pods:
            [container] = owner["spec"]["template"]["spec"]["containers"]
            ports = {port["name"]: port["containerPort"] for port in container["ports"]}
            for probe in (container[name]["httpGet"] for name in ("livenessProbe", "readinessProbe")):
                url = f"http://{host}:{ports[probe['port']]}{probe['path']}"
                until(url, lambda url=url: get(url))
        sql = client("access-1.meridian", WORK / "secrets/certs")
        check_cluster(sql, is_new)
        # A drain knows nothing but the probe: each data pod goes as soon as the one before is ready.
        for number, (pod, host, owner) in enumerate(pods):
            if is_new and owner["metadata"]["name"] == "data":
                stop([nodes[number]])
                assert sql("UPDATE m SET v = v RETURNING v") == "7"
                nodes[number] = run(pod, host, owner)
                until(pod, lambda host=host: get(f"http://{host}:5436/health/ready"))
        stop(nodes)


def main():
    assert os.getpid() == 1, "this changes mounts and addresses: run it through .ci/containers"
    WORK.chmod(0o755)
    (WORK / "hosts").write_text("127.0.0.1 localhost\n")
    shell(f"""
        install -D {shlex.quote(sys.argv[1])} {WORK}/bin/meridian
        mount --bind {WORK}/hosts /etc/hosts
        mount -t tmpfs none /run
        ip link set lo up
        ip link add nodes up type bridge
        ip address add 10.99.0.1/24 dev nodes""")
    for test in (test_image, test_compose, test_chart_values, test_kubernetes):
        try:
            test()
        except BaseException:
            print(f"The logs are in {WORK}.", file=sys.stderr)
            raise
        print(f"{test.__name__} passed")
    shutil.rmtree(WORK)


main()
