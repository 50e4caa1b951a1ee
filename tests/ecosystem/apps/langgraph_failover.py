"""LangGraph runs during which the leader is killed. Afterwards, every node must list every checkpoint.

The only argument is the quorate program, because these checks need a cluster of their own.
"""

from __future__ import annotations

import operator
import sys
from typing import Annotated, Any, TypedDict

import redis
from checks import check, raises, same
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import END, START, StateGraph
from redis.backoff import NoBackoff
from redis.retry import Retry
from redisvl.exceptions import RedisVLError
from support.cluster import Cluster, Node, temporary_machine
from support.resp import LOOPBACK

STEPS, FATAL_STEP = 40, 15


class State(TypedDict):
    done: Annotated[list[int], operator.add]


class Run:
    """A graph that counts its steps, and kills the current leader in one of them."""

    def __init__(self, cluster: Cluster, thread: str) -> None:
        self.cluster, self.leader = cluster, cluster.leader()
        self.follower = next(node for node in cluster.nodes if node is not self.leader)
        self.config = {"configurable": {"thread_id": thread}, "recursion_limit": 2 * STEPS}
        self.executed: list[int] = []

    def step(self, state: State) -> State:
        number = len(state["done"])
        self.executed.append(number)
        if number == FATAL_STEP:
            self.leader.process.kill()
            self.leader.process.wait()
        return {"done": [number]}

    def graph_at(self, node: Node) -> Any:
        # The client never retries, so that it hides no error.
        saver = RedisSaver(redis_client=redis.Redis(LOOPBACK, node.port, retry=Retry(NoBackoff(), 0)))
        saver.setup()
        graph = StateGraph(State).add_node("step", self.step).add_edge(START, "step")
        graph.add_conditional_edges("step", lambda state: "step" if len(state["done"]) < STEPS else END)
        return graph.compile(checkpointer=saver)

    def check_history(self) -> None:
        """Restarts the killed node, and reads the history, which is a search, at every node."""
        self.leader.start()
        self.cluster.wait_until_serving()
        # Step -1 is the checkpoint of the input.
        expected = [(step, list(range(step))) for step in range(STEPS, -2, -1)]
        for node in self.cluster.nodes:
            history = self.graph_at(node).get_state_history(self.config)
            found = [(state.metadata["step"], state.values["done"]) for state in history]
            same(sorted(found, reverse=True), expected)


def at_a_follower(run: Run) -> None:
    """LangGraph writes checkpoints in the background by default, so some are under way at the kill."""
    run.graph_at(run.follower).invoke({"done": []}, run.config)
    same(run.executed, list(range(STEPS)))
    run.check_history()


def at_the_leader(run: Run) -> None:
    """Only the step whose checkpoint was not acknowledged runs twice."""
    graph = run.graph_at(run.leader)
    raises((redis.ConnectionError, RedisVLError), lambda: graph.invoke({"done": []}, run.config, durability="sync"))
    run.graph_at(run.follower).invoke(None, run.config)
    same(run.executed, [*range(FATAL_STEP + 1), *range(FATAL_STEP, STEPS)])
    run.check_history()


with temporary_machine() as machine:
    three = Cluster(machine, sys.argv[1])
    three.start()
    check("LangGraph at a follower goes on through a kill of the leader", lambda: at_a_follower(Run(three, "first")))
    check("LangGraph at a killed leader resumes at another node", lambda: at_the_leader(Run(three, "second")))
