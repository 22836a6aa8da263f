"""The gain from more nodes. All nodes share this machine's cores, so each figure comes from processor time."""

from dataclasses import replace

from ..answers import Answers, check_same
from ..databases import Meridian, Topology
from ..meter import Cost, measuring, settle
from ..report.scaling import PAIR_COUNTS, PAIRS_MAX
from ..run import Run, Step
from ..senders import (
    METRICS,
    TABLE,
    Load,
    device_requests,
    host_requests,
    insert_requests,
    pod_requests,
    row_costs,
    scrape_requests,
)
from ..shape import Section, Shape

# With one voter, all sizes have the same timestamp oracle, and a busy machine causes no elections.
SETTINGS = ["node.memory=2GiB", "data.wal_file=16MiB", "cluster.voters=1"]
BY_TIME = f"SELECT create_hypertable('{TABLE}', 'time')"
BY_DEVICE = f"SELECT create_distributed_hypertable('{TABLE}', 'time', 'device')"
MAIN_LOADS = ["COPY", "line protocol"]
# Senders of each access node.
SENDERS = 16
# Real senders have cores of their own. Behind the nodes' many threads, ours would send so seldom that each request
# arrives alone, and no round forms.
NODE_NICENESS = 19


def scale_ingest(run: Run) -> None:
    rates = {}
    for count in PAIR_COUNTS if run.is_smoke else [*PAIR_COUNTS, PAIRS_MAX]:
        with start_pairs(run, count) as cluster:
            for name, load in everyday_loads(count).items():
                if run.wants(name) and (count < PAIRS_MAX or name in MAIN_LOADS):
                    rates[name, count] = 1 / max(row_costs(cluster, sized(run, load), run.repeats(SENDERS)))
                    run.record(f"{name}: rate on {count}", rates[name, count])

    for name, count in rates:
        if count in (8, PAIRS_MAX):
            run.record(f"{name}: gain of {count} over 2", rates[name, count] / rates[name, 2])


def everyday_loads(data_nodes: int) -> dict[str, Load]:
    # A node of 16 cores gets 64 slots by default.
    many_slots = f"SELECT create_distributed_hypertable('{TABLE}', 'time', 'device', {64 * data_nodes})"
    return {
        "COPY, no space key": Load("copy", device_requests, 5000, 5, series=500, layout=BY_TIME),
        "COPY": Load("copy", device_requests, 5000, 5, series=500, layout=BY_DEVICE),
        "COPY, 64 partitions a node": Load("copy", device_requests, 5000, 5, series=500, layout=many_slots),
        "line protocol": Load("lines", device_requests, 5000, 5, series=500),
        "40 lines of a host, one table": Load("lines", host_requests, 40, 5, series=40),
        "40 lines of a host, eight tables": Load("lines", host_requests, 40, 5, series=5),
        "remote write": Load("remote", scrape_requests, 2000, 11),
        "INSERT of one row": Load("sql", insert_requests, 1, 41, series=10_000, layout=BY_DEVICE),
        "INSERT of ten rows": Load("sql", insert_requests, 10, 21, series=10_000, layout=BY_DEVICE),
        "the same in a transaction": Load("transaction", insert_requests, 10, 21, series=10_000, layout=BY_DEVICE),
    }


def pairs(run: Run) -> None:
    lines = Load("lines", device_requests, 5000, 10, series=100)
    remote = Load("remote", pod_requests, 5000, 10, series=100)
    for count in PAIR_COUNTS:
        with start_pairs(run, count) as cluster:
            for load in (tuned_copy(count), lines, remote):
                costs = row_costs(cluster, sized(run, load), run.repeats(SENDERS))
                rows_a_second = 10e6 if load.protocol == "remote" else 10e6 / METRICS

                title = f"{count} pairs, {load.protocol}"
                run.record(f"{title}, rows for a CPU second of the busiest node", 1 / max(costs))
                run.record(f"{title}, access cores for 10 M metrics a second", rows_a_second * sum(costs[:count]))
                run.record(f"{title}, data cores for 10 M metrics a second", rows_a_second * sum(costs[count:]))


def nodes(run: Run) -> None:
    """One sender has the same rows and series as sixteen have together."""
    costs = {}
    for count in (2, 4, 8):
        load = tuned_copy(count)
        with run.meridian(*SETTINGS, topology=Topology(access=1, data=count)) as cluster:
            for senders, own in ((1, replace(load, series=1600, request_count=160)), (16, load)):
                costs[count, senders] = sum(row_costs(cluster, sized(run, own), senders))

                title = f"{count} data nodes, {senders} senders"
                run.record(f"{title}, µs a row", 1e6 * costs[count, senders])
                run.record(f"{title}, cost over that on two", costs[count, senders] / costs[2, senders])


def tuned_copy(data_nodes: int) -> Load:
    layout = f"""SELECT create_hypertable('{TABLE}', 'time', 'device', {max(16, 4 * data_nodes)},
        chunk_time_interval => interval '1 day');
        ALTER TABLE {TABLE} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')"""
    return Load("copy", device_requests, 5000, 10, series=100, layout=layout)


def start_pairs(run: Run, count: int) -> Meridian:
    cluster = run.meridian(*SETTINGS, topology=Topology(access=count, data=count, replicas=min(2, count)))
    cluster.niceness = NODE_NICENESS
    return cluster


def sized(run: Run, load: Load) -> Load:
    return replace(load, request_count=run.scaled(load.request_count, least=2))


def scale_queries(run: Run) -> None:
    shape = Shape(run.scale, "cluster")
    costs: dict[tuple[str, int], Cost] = {}
    answers: dict[int, Answers] = {2: {}, 8: {}}
    with shape.generated() as files:
        for count in (2, 8):
            with run.meridian(*SETTINGS, topology=Topology(access=1, data=count, replicas=2)) as cluster:
                shape.load(cluster, files)
                for query in shape.sections_of(cluster, "query"):
                    if not run.wants(query.name):
                        continue
                    costs[query.name, count] = least_cost(run, cluster, shape, query)
                    if query.text.startswith("SELECT"):
                        answers[count][query.name] = cluster.ask(query.text)
                    if count == 8:
                        record_gains(run, query.name, costs[query.name, 2], costs[query.name, 8])
                        record_shuffle(run, cluster, shape, query, costs[query.name, 8])

    check_same(answers[8], answers[2], "the cluster of two")


def least_cost(run: Run, cluster: Meridian, shape: Shape, query: Section) -> Cost:
    costs = []
    for _ in range(run.repeats(3)):
        shape.execute(cluster, "before", query.name)
        idle_shares = settle(cluster)
        with measuring(cluster) as cost:
            cluster.query(query.text)
        costs.append(cost.without(idle_shares))
    return min(costs, key=lambda cost: cost.cpu_s)


def record_gains(run: Run, name: str, on_two: Cost, on_eight: Cost) -> None:
    share = on_eight.node_s[0] / on_eight.cpu_s
    run.record(f"{name}: all nodes, ms", 1000 * on_eight.cpu_s)
    run.record(f"{name}: access node's share", share)
    run.record(f"{name}: gain of 8 over 2", max(on_two.node_s) / max(on_eight.node_s))

    # The gain over one machine, if all machines are alike and the access node works at the same time as the others.
    for count in (8, 32):
        run.record(f"{name}: bound on {count}", min(count, 1 / max(share, (1 - share) / count)))


def record_shuffle(run: Run, cluster: Meridian, shape: Shape, query: Section, shuffled: Cost) -> None:
    cluster.execute("SET meridian.enable_shuffle = off")
    unshuffled = least_cost(run, cluster, shape, query)
    cluster.execute("RESET meridian.enable_shuffle")

    run.record(f"{query.name}: cost over that without shuffles", shuffled.cpu_s / unshuffled.cpu_s)
    run.record(f"{query.name}: access node's share without shuffles", unshuffled.node_s[0] / unshuffled.cpu_s)


STEPS: dict[str, Step] = {"scale-ingest": scale_ingest, "scale-queries": scale_queries, "pairs": pairs, "nodes": nodes}
