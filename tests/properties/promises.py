"""What the tool promises, held against what is true in a simulated cluster once a schedule was
run."""

import math
import re
import signal
from collections.abc import Callable, Iterator
from inspect import isfunction
from itertools import pairwise

from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S
from kafka_rolling_restart.model.progress import Record, State
from kafka_rolling_restart.roll.marker import read
from kafka_rolling_restart.signals import SILENCE_S
from tests.properties.allowed_failures import ALLOWED_FAILURES
from tests.simulation.clock import QUESTION_S
from tests.simulation.kraft import View
from tests.simulation.nodes import FETCH_S, Node
from tests.simulation.records import Sent
from tests.simulation.schedule import KRAFT, OTHER, Fault, Kind, Schedule
from tests.simulation.servers import Life, Server
from tests.simulation.weather import GC_S, STALL_S, Extra
from tests.simulation.world import LONGEST_LIE_S, VOTERS, World
from tests.support.last_lines import ending_of

TOLERANCE_S = 3.0  # by which a lying proxy may deceive: rounding, drift
# a voter that died is seen to be caught up for 3 s, and the quorum is asked right before a stop
QUORUM_NEWS_S = 5.0
# from the last question whether brokers answer to a stop: their answers take 2 s at the most, and
# in between the quorum is asked twice, and the lock, whose coordinator may have moved
HEARD_S = 4.0
PLACED_S = HEARD_S + 8.0  # from the last question where the partitions are, whose limit is 8 s
INSTANT_S = 0.001  # what comes at the moment of a stop may come just after it
GOODBYE_S = 5.0  # others are still asked, and the lock is released
GUARD_LOOKS_S = 100.0  # at a new process
GONE_WITHIN_S = 120.0  # after the last word of a run, for its host to have it back 5 min after that
SEEN_GONE_S = 45.0  # until a process that has ended is seen to be gone, each question unanswered
# a key that is pressed so short a time before a stop is for the next one
HELD_TOO_LATE_S = 1.0
# A pause of the tool may age what a stop relies on by this much. After a longer one, the tool has
# to repeat its checks.
MAX_PAUSE_BEFORE_STOP_S = 15.0
OVER_S = 260.0  # from one start to the next at the most (240 s), and the looks in between


class Story:
    """A schedule that was run: the world as it was, and how the run ended."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.world = World(schedule)
        self.end = self.world.run()

    @property
    def second_signal(self) -> float | None:
        """When a second signal came; what follows another within a second is the same key, and
        SIGHUP a terminal that closes."""
        others = [at for at, number in self.world.signalled if number != signal.SIGHUP]
        return next((at for before, at in pairwise(others) if at - before >= SILENCE_S), None)

    @property
    def fatal(self) -> bool:
        """Tell whether the tool was killed or ended by a second signal: then it promises nothing
        but to say so."""
        return self.end.status is None or self.second_signal is not None

    @property
    def deceit(self) -> float:
        """How old (s) may be what the tool has to take for news."""
        caches = [nature.cache for nature in self.schedule.natures if nature.cache is not None]
        lies = any(fault.kind is Kind.PROXY_STALE for fault in self.schedule.faults)
        old = max(caches, default=0.0) + TOLERANCE_S if caches or lies else 0.0
        if any(fault.kind is Kind.LIAR for fault in self.schedule.faults):
            old = max(old, LONGEST_LIE_S)
        return old

    @property
    def delay(self) -> float:
        """How long (s) the leader of a quorum takes at the most to notice who no longer follows."""
        return CAUGHT_UP_S if self.world.is_kraft else 0.0

    def is_ours(self, life: Life) -> bool:
        """Tell whether a JVM was launched after we had told its broker to stop."""
        return any(sent.at <= life.born and life in sent.server.lives for sent in self.world.stops)

    def lives_since(self, sent: Sent) -> list[Life]:
        return [life for life in sent.server.lives if life.born >= sent.at]

    def came_back(self, sent: Sent) -> bool:
        """Tell whether a broker that was told to stop registered in a new JVM, or never went."""
        life = sent.life
        stayed = life is not None and not life.told_to_stop
        since = self.lives_since(sent)
        return stayed or any(
            life.registered_at is not None and not life.killed_by_us for life in since
        )

    def tries(self, sent: Sent) -> list[Sent]:
        """The starts that reached the host of a stopped broker once its old process had ended."""
        return [
            start
            for start in self.world.starts
            if start.server is sent.server
            and start.at >= sent.at
            and not _is(start.life, sent.life)
        ]


def _is(one: Life | None, other: Life | None) -> bool:
    return one is not None and one is other


def whole_in_its_checks(story: Story, checks: tuple[tuple[float, float], ...]) -> bool:
    last = checks[-story.schedule.count :]
    return len(last) == story.schedule.count and all(
        story.world.was_whole(begin - story.deceit - story.delay, end) for begin, end in last
    )


# The promises


def batches(story: Story) -> list[Sent]:
    stops = story.world.stops
    return [
        one
        for number, one in enumerate(stops)
        if not number or stops[number - 1].batch != one.batch
    ]


def stops_only_what_was_whole(story: Story) -> None:
    for sent in story.world.stops:
        assert whole_in_its_checks(story, sent.checks), (
            f"broker {sent.server.id} was stopped at {sent.at}"
        )


def checks_after_each_restart(story: Story) -> None:
    for before, sent in zip(batches(story), batches(story)[1:], strict=False):
        assert sum(begin >= before.at for begin, _ in sent.checks) >= story.schedule.count


def counts_no_answer_twice(story: Story) -> None:
    for sent in story.world.stops:
        assert sent.news >= story.schedule.count


def stops_only_on_recent_news(story: Story) -> None:
    # of the lock, of the broker in hand, and of its host; in KRaft, each look asks the cluster more
    questions = (6 if story.world.is_kraft else 3) * QUESTION_S + slowness(story.schedule)
    if story.schedule.isr_grace:  # the metrics may be read once more
        questions += longest_answer(story.schedule)
    for sent in story.world.stops:
        assert sent.at - sent.checks[-1][1] <= questions + pause_before_stop(story.schedule)
        assert sent.at - sent.held_at <= questions


def stops_nothing_where_its_lock_was_lost_and_somebody_restarted_a_broker(story: Story) -> None:
    for sent in story.world.stops:
        begin, end = sent.gap or (0.0, 0.0)
        # in KRaft without metrics, nothing tells of the processes of nodes that are not in the plan
        seen = story.world.planned if story.world.hosts_tell else story.world.servers
        lives = [life for server in seen for life in server.lives if begin < life.born < end]
        assert story.deceit or all(story.is_ours(life) for life in lives)


def stops_nothing_after_a_signal(story: Story) -> None:
    assert not any(sent.signalled for sent in batches(story))


def obeys_a_second_signal_at_once(story: Story) -> None:
    if story.end.status is None or story.second_signal is None:
        return
    # over a slow link, the note for the next run and the end of the lock are several questions more
    limit = QUESTION_S + 3 * max(nature.read for nature in story.schedule.natures)
    if story.world.threads_from > story.second_signal:  # the last look asks one after the other
        limit = len(story.world.servers) * (QUESTION_S + longest_answer(story.schedule))
    assert story.end.at - story.second_signal <= limit + pauses(story.schedule)


def leaves_no_broker_down(story: Story) -> None:
    for sent in story.world.stops:
        if sent.server.id in story.end.settled or story.came_back(sent) or story.fatal:
            continue
        if acts_after_the_end(story, sent):
            assert story.end.status == 5 or has_returned(story, sent), (
                f"broker {sent.server.id} goes down later"
            )
            continue
        if ended_for_a_cause(story, sent) or ended_by_start_of_guard(story, sent):
            continue
        over = story.end.at - sent.at >= story.schedule.limit
        recently = story.end.at - story.world.excused[sent.server.id - 1] <= OVER_S + pauses(
            story.schedule
        )
        assert over and (story.tries(sent) or recently), f"broker {sent.server.id} was left down"


def leaves_no_neighbour_down_or_names_it(story: Story) -> None:
    """A stop command may end other nodes of the machine, too."""
    ending = ending_of(story.world.lines.lines)
    # nobody can know that they take down what they started
    too_long = [start.server for start in story.world.starts if start not in what_may_act(story)]
    for server in story.world.also_stopped:
        is_up = server.id in story.end.settled or server.nature.lives or server in too_long
        # nothing tells that Java 8 is in its graceful stop, and it may go when the run is over
        is_up = is_up or not server.nature.names_threads
        is_named = f" {server.id} (n" in ending.sentence
        assert is_up or story.fatal or (story.end.status == 5 and is_named), f"broker {server.id}"


def leaves_no_broker_down_though_it_was_killed(story: Story) -> None:
    """Or ended by a second signal: the hosts of those that it had stopped start them, also if tasks
    were at work."""
    if not story.fatal:
        return
    for sent in story.world.stops:
        server, old = sent.server, sent.life
        is_guarded = any(one.was_watching for one in story.world.guards_of(server))
        can_start = not server.nature.starts and not server.nature.lives
        went_late = old is not None and (old.ended_at or math.inf) > story.end.at + GONE_WITHIN_S
        now = server.life  # it may have come back, and the guard looks at it for some time alone
        lived_s = (now.ended_at or 0.0) - now.born
        # or the run saw it back, and its guard was at rest
        was_back = now.registered_at is not None and (now.ended_at or math.inf) < story.end.at
        is_new = now is not old and not now.killed_by_us
        died_later = is_new and (lived_s > GUARD_LOOKS_S or was_back)
        is_frozen = now.frozen_until > story.end.at + GONE_WITHIN_S  # the new one, for minutes
        if died_later or went_late or is_frozen or story.world.registry_away:
            continue
        if is_guarded and can_start:
            assert server.id in story.end.settled, f"broker {server.id} was left down"
            for other in story.world.also_stopped:
                is_up = other.id in story.end.settled or other.nature.starts or other.nature.lives
                assert is_up, f"broker {other.id} was left down"


def ended_for_a_cause(story: Story, sent: Sent) -> bool:
    """Tell whether two new JVMs of a broker ended by what no start heals, and that was said."""
    ended = [life for life in story.lives_since(sent) if not life.alive]
    is_told = ending_of(story.world.lines.lines).code == "broker-cannot-start"
    return is_told and bool(sent.server.nature.cause) and len(ended) >= 2


def ended_by_start_of_guard(story: Story, sent: Sent) -> bool:
    """Tell whether the guard started a broker by a command that kills it, long after it was back.
    The tool waits for the end of its own commands alone."""
    acted = any(one.is_acting for one in story.world.guards_of(sent.server))
    return acted and any(deed.kills for deed in sent.server.nature.starts)


def acts_after_the_end(story: Story, sent: Sent) -> bool:
    """Tell whether a stop command did, or went on with, its work when the run was over."""
    deed = sent.server.nature.stop
    return sent.at + max(deed.effect if deed.works else 0.0, deed.acts) >= story.end.at


def has_returned(story: Story, sent: Sent) -> bool:
    return sent.server.nature.stop.runs < story.schedule.limit


def what_may_act(story: Story) -> list[Sent]:
    """The commands that the tool has to reckon with: a start that runs for longer than it waits for
    one is none."""
    longest_start = max(120.0, story.schedule.limit)
    return [
        *story.world.stops,
        *(one for one in story.world.starts if one.acts_until - one.at <= longest_start),
    ]


def stops_nothing_while_an_earlier_command_may_act(story: Story) -> None:
    for sent in story.world.stops:
        for before in what_may_act(story):
            if before.at < sent.at and not is_of_batch(story, before, sent):
                assert before.acts_until <= sent.at


def is_of_batch(story: Story, command: Sent, stop: Sent) -> bool:
    return command.batch == stop.batch and command in story.world.stops


def says_nothing_good_while_a_command_may_act(story: Story) -> None:
    for sent in what_may_act(story):
        if sent.acts_until > story.end.at and met_a_process(sent) and not story.fatal:
            assert story.end.status == 5


def met_a_process(sent: Sent) -> bool:
    """Tell whether a process was there when a command returned: it kills no later one."""
    returned_at = sent.runs_until or sent.at + sent.server.nature.stop.runs
    lives = [one for one in sent.server.lives if one.born <= returned_at]
    return any(one.ended_at is None or one.ended_at > returned_at for one in lives)


def sends_no_start_beside_one_that_runs(story: Story) -> None:
    for number, start in enumerate(story.world.starts):
        for before in story.world.starts[:number]:
            is_same = before.server is start.server
            assert not (is_same and before.told) or before.runs_until <= start.at


def runs_each_task_or_names_its_broker_as_left(story: Story) -> None:
    world = story.world
    if story.end.status not in (0, 4) and (story.end.status or 0) < 128:
        return
    resume = [one for one in ending_of(world.lines.lines).commands if one.startswith("resume ")]
    left = {broker_id for line in resume for broker_id in line.removeprefix("resume ").split(",")}
    tasks = [*world.tasks.pre_stop, *world.tasks.post_stop, *world.tasks.post_start]
    for server in world.planned:
        done = all((task.when, server.id) in world.tasks_done for task in tasks)
        restarted = (
            any(sent.server is server for sent in world.stops) or server.life is not server.lives[0]
        )
        assert str(server.id) in left or (done and restarted), f"broker {server.id} is not named"


def says_done_only_when_all_were_restarted_and_are_whole(story: Story) -> None:
    if story.end.status == 0:
        assert all(server.life is not server.lives[0] for server in story.world.planned)
        assert whole_in_its_checks(story, tuple(story.world.checks))
        since = max((sent.at for sent in story.world.stops), default=0.0)
        assert sum(begin >= since for begin, _ in story.world.checks) >= story.schedule.count


def says_refused_only_when_nothing_was_stopped(story: Story) -> None:
    if story.end.status == 3:
        assert story.world.stops == []


def says_back_only_what_is_up(story: Story) -> None:
    if story.end.status == 4 or (story.end.status or 0) > 128:
        down = [sent.server for sent in story.world.stops if sent.server.id not in story.end.up]
        assert [server.id for server in down if not is_mistaken_for_up(story, server)] == []


def is_mistaken_for_up(story: Story, server: Server) -> bool:
    """Tell whether a broker is one of those that the last look is known to miss (see below).

    The first are also those whose JVM died and was launched again by a supervisor a moment ago.
    """
    since_blow = story.end.at - server.last_blow
    held_from, held_until = story.world.last_hold
    if held_until == story.end.at and held_from <= server.last_blow:
        return True  # its last look was over, and the report held up the last words
    went_at = max(server.last_blow, *(one.told_at or 0.0 for one in server.lives))
    if story.end.at - went_at <= longest_answer(story.schedule) + GOODBYE_S:
        return True  # it was asked before that, for the last time
    if isinstance(server, Node):  # its port tells of a broker at once, the quorum of a controller
        if server.id in story.end.stopping and not server.nature.names_threads:
            return True  # nothing tells that it is in its graceful stop
        return not server.is_broker and since_blow <= CAUGHT_UP_S
    still_registered = server.id in story.end.registered and since_blow <= story.world.session_s
    if server.life.frozen_until >= story.end.at - QUESTION_S:  # the last look waited for it
        still_registered = since_blow <= story.world.session_s + QUESTION_S
    hidden_by_its_proxy = story.end.registry_away and story.deceit > 0
    return still_registered or hidden_by_its_proxy


def longest_answer(schedule: Schedule) -> float:
    """Return how long (s) a look at all nodes may take where each answers."""
    return max(max(one.read, one.found) for one in schedule.natures)


def names_the_broker_that_may_be_down(story: Story) -> None:
    if story.end.status == 5:
        ending = ending_of(story.world.lines.lines)
        named = [
            one
            for one in story.world.servers
            if re.search(rf"(broker|controller) {one.id} \(n", ending.sentence)
        ]
        # one that runs and starts is not to be started a second time; it may die a moment later
        # after it was given up, the last look asks for the others: the registry, then the metrics
        since = story.end.at - 2 * QUESTION_S - TOLERANCE_S - pauses(story.schedule)
        # looking at a slow one takes long
        runs = {
            one.id
            for one in named
            if was_alive_at(one, story.end.at)
            or one.last_blow >= since - 2 * one.nature.found - one.nature.read
        }
        if story.world.also_stopped:  # the others were looked after since its last look
            runs |= {one.id for one in named}
        # one whose start command has just failed has it above the last line
        above = [line for line in story.world.lines.lines if "[start-failed]" in line]
        runs |= {
            one.id
            for one in named
            if any(f"start it: `{story.world.hosts[one.id - 1].start_by_hand}`" in a for a in above)
        }
        lines = {story.world.hosts[one.id - 1].start_by_hand for one in named}
        lines |= {story.world.hosts[one - 1].status_by_hand for one in runs}
        assert ending.code and ending.commands and lines.issuperset(ending.commands)
        assert len(set(ending.commands)) == len(ending.commands)


def was_alive_at(server: Server, moment: float) -> bool:
    """Tell whether a broker had a process then, whatever became of it."""
    lives = [one for one in server.lives if one.born <= moment]
    return any(one.ended_at is None or one.ended_at > moment for one in lives)


def has_no_defect(story: Story) -> None:
    assert story.end.status != 1, story.end.defect


def ends_in_bounded_time(story: Story) -> None:
    assert story.end.at - story.world.began <= longest(story.schedule)


def longest(schedule: Schedule) -> float:
    """Return how long (s) a run may take: for each broker one or two waits, its tasks, and its
    restart."""
    question = QUESTION_S  # a ZooKeeper, a JVM or a host that does not answer
    jobs = (schedule.pre_stop, schedule.post_stop, schedule.post_start)
    tasks = sum(job.seconds for job in jobs if job)
    cache = max((nature.cache or 0.0 for nature in schedule.natures), default=0.0)
    check = schedule.interval + 2 * question + cache
    if schedule.registry == KRAFT:
        check += 5 * question
    wait = (schedule.limit / schedule.interval + 2) * schedule.count * check
    restart = 2 * schedule.limit + 60 + 10 * question
    nodes = len(schedule.natures) + (VOTERS if schedule.registry == KRAFT else 0)
    # after a long pause, the cluster is waited for again
    operator, waits = schedule.operator, 5
    wanted = operator.thinks + sum(at for _, at in operator.holds) + nodes * operator.pause
    return nodes * (waits * wait + tasks + restart) + wait + question + pauses(schedule) + wanted


def pauses(schedule: Schedule) -> float:
    """Return for how long (s) the tool stands still by somebody else's hand."""
    return sum(
        fault.lasts for fault in schedule.faults if fault.kind in (Kind.PAUSED, Kind.HELD_UP)
    )


def pause_before_stop(schedule: Schedule) -> float:
    """Return how much older (s) an answer may be at a stop because the tool stood still."""
    return min(pauses(schedule), MAX_PAUSE_BEFORE_STOP_S)


def slowness(schedule: Schedule) -> float:
    """Return how much older (s) an answer may be at a stop because of the weather: the round trips
    to the quorum, the lock and the host, a GC pause of the lock's coordinator, and one stall."""
    weather = schedule.weather
    stands_still = GC_S[1] * bool(weather.gc_every) + STALL_S[1] * bool(weather.stalls_every)
    return 20 * weather.round_trip + stands_still


def starts_nothing_while_its_old_process_is_seen(story: Story) -> None:
    undoing = [
        line
        for line in story.world.lines.lines
        if "to bring back the node that was stopped by" in line
    ]
    for start in story.world.starts:
        # the stop had ended another node, before it also took effect here
        if any(f"broker {start.server.id} (" in line for line in undoing):
            continue
        stops = [sent for sent in story.world.stops if sent.server is start.server]
        # the stop of another one ended it, or the start is to undo that
        if not stops or start.server.nature.stop.ends == OTHER:
            continue
        stop = stops[-1]
        if start.server.nature.visible and _is(start.life, stop.life) and is_known(story, stop):
            assert start.at - stop.at >= story.schedule.limit


def has_no_more_down_than_is_allowed(story: Story) -> None:
    for number, sent in enumerate(story.world.stops, 1):
        away = [
            one for one in story.world.stops[:number] if not is_there_again(story, one, sent.at)
        ]
        assert len(away) <= story.schedule.together


def is_there_again(story: Story, stopped: Sent, moment: float) -> bool:
    """Tell whether a broker that was told to stop served in a new process at some time until
    ``moment``, or never heard of the stop."""
    stayed = stopped.life is not None and not stopped.life.told_to_stop
    return stayed or any(_served_by(life, moment) for life in story.lives_since(stopped))


def stops_nothing_after_a_failure(story: Story) -> None:
    """Neither of a task, also of one for a broker of the same batch, nor of a broker that did not
    come back."""
    for sent in story.world.stops:
        assert all(at > sent.at for at in story.world.failures)
    for first in batches(story):
        earlier = [one for one in story.world.stops if one.batch < first.batch]
        assert all(story.lives_since(one) for one in earlier)
        assert all(is_there_again(story, one, first.at) for one in earlier)


def stops_no_broker_twice(story: Story) -> None:
    stopped = [sent.server.id for sent in story.world.stops]
    assert len(stopped) == len(set(stopped))


def stops_no_broker_that_somebody_else_restarted(story: Story) -> None:
    for sent in story.world.stops:
        assert sent.life in (None, sent.server.lives[0]) or not is_known(story, sent)


def is_known(story: Story, sent: Sent) -> bool:
    """Tell whether the tool could know of the process that was there when it sent a stop."""
    known = sent.checks[-1][0] - story.deceit if story.deceit else sent.read_at
    if story.world.hosts_tell:
        known = sent.found_at
    return sent.life is not None and sent.life.born <= known


def stops_nothing_that_somebody_else_was_seen_to_be_stopping(story: Story) -> None:
    """Of the node in hand, its host tells that, or its metrics; hosts of other nodes are not asked
    right before a stop."""
    for sent in story.world.stops:
        life, nature = sent.life, sent.server.nature
        if life is None or life.told_at is None or life.told_at >= sent.at:
            continue
        tells = nature.names_threads if story.world.hosts_tell else not story.deceit
        looked_at = sent.found_at if story.world.hosts_tell else sent.read_at
        assert not tells or life.told_at >= looked_at, f"broker {sent.server.id} was stopping"


def has_written_which_broker_it_stops_before_it_does(story: Story) -> None:
    """So that the report file is right when we are killed next."""
    for sent in story.world.stops:
        assert sent.on_disk is not None
        restarting = [record.broker.id for record in sent.on_disk.having(State.RESTARTING)]
        batch = {one.id for one in story.world.batches[sent.batch - 1]}
        assert sent.server.id in restarting and set(restarting) <= batch
        assert str(sent.server.id) in sent.on_disk.resume.removeprefix("resume ").split(",")


def has_left_a_note_of_what_it_stops_before_it_does(story: Story) -> None:
    """So that the next run can tell which broker may be down when this one is killed."""
    for sent in story.world.stops:
        if sent.note is not None:
            batch = {one.id for one in story.world.batches[sent.batch - 1]}
            noted = {one.node.id for one in read(sent.note)}
            assert sent.server.id in noted and noted <= batch


def leaves_no_note_of_a_broker_that_is_back(story: Story) -> None:
    note = story.world.lock.note
    if story.end.status is not None and note is not None:
        noted = {one.node.id for one in read(note)}
        restarting = {one.id for one in story.world.roll.restarting}
        assert noted <= restarting


def shows_at_the_end_what_became_of_each_broker(story: Story) -> None:
    shown = story.world.file.on_disk
    if story.end.status is None or shown is None:
        return
    for sent in story.world.stops:
        (record,) = [record for record in shown.records if record.broker.id == sent.server.id]
        if record.state is State.RESTARTED:
            assert story.is_ours(sent.server.lives[-1]) or len(sent.server.lives) > 1
            assert record.down_s is not None and record.new is not None and record.old is not None
        elif record.state is State.PENDING:
            assert record.problem and story.end.status != 0


def calls_no_stop_unclean_that_was_clean(story: Story) -> None:
    for sent, record in _restarts(story):
        if record.was_clean is not None and sent.life is not None:
            # nobody can tell of one that was started and ended before anybody could see it
            came_and_went = [one for one in story.lives_since(sent) if not one.alive]
            assert record.was_clean is sent.life.left_mark or came_and_went


def tells_of_a_stop_that_was_not_clean_where_that_can_be_seen(story: Story) -> None:
    hidden = any(is_of_host(one) for one in story.schedule.faults)
    for sent, record in _restarts(story):
        life, gone_at = sent.life, record.gone_at
        is_broker = not isinstance(sent.server, Node) or sent.server.is_broker
        if hidden or gone_at is None or life is None or not sent.server.nature.visible:
            continue
        if sent.at + sent.server.nature.stop.runs >= gone_at:
            continue  # the stop command has one connection, and the other one is for the start
        is_started = any(one.born <= gone_at for one in story.lives_since(sent))
        if is_broker and not is_started and not life.left_mark:
            lines = story.world.lines.errors
            assert record.was_clean is False
            codes = "[stop-was-not-clean]", "[killed-while-stopping]"
            assert any(code in line for line in lines for code in codes)


def _restarts(story: Story) -> list[tuple[Sent, Record]]:
    records = {one.broker.id: one for one in story.world.roll.progress.records}
    return [(sent, records[sent.server.id]) for sent in story.world.stops]


# Those to the person at the terminal


def stops_nothing_after_the_maintenance_window(story: Story) -> None:
    if story.schedule.operator.window is not None:
        over_at = story.world.began + story.schedule.operator.window
        assert all(sent.at < over_at for sent in story.world.stops)


def asks_after_the_canaries_with_no_broker_in_hand(story: Story) -> None:
    operator = story.schedule.operator
    if not operator.canary:
        assert story.world.asked == []
        return
    for stops, restarting in story.world.asked:
        assert stops <= operator.canary and restarting == 0
    if not (story.world.asked and operator.answers):
        assert len(story.world.stops) <= operator.canary


def pauses_between_batches(story: Story) -> None:
    pause = story.schedule.operator.pause
    ended = {
        one.broker.id: one.recovered_at
        for one in story.world.roll.progress.records
        if one.recovered_at is not None
    }
    for before, sent in zip(batches(story), batches(story)[1:], strict=False):
        is_asked = story.world.asked and story.world.asked[0][0] == story.world.stops.index(sent)
        if not is_asked:
            assert sent.at - ended[before.server.id] >= pause - 0.001  # sums of floats


def stops_nothing_while_a_person_holds_it(story: Story) -> None:
    for sent in batches(story):
        earlier = [one for one in story.world.held if one[0] <= sent.at]
        since, is_held = earlier[-1] if earlier else (0.0, False)
        assert not is_held or sent.at - since <= HELD_TOO_LATE_S + pause_before_stop(story.schedule)


# Those of KRaft


def stops_no_voter_while_another_is_down_by_its_hand(story: Story) -> None:
    for number, sent in enumerate(story.world.stops):
        for before in story.world.stops[:number]:
            if sent.is_voter and before.is_voter:
                since = [life for life in story.lives_since(before) if life.born <= sent.at]
                stayed = before.life is not None and not before.life.told_to_stop
                assert stayed or any(_served_by(life, sent.at) for life in since)


def _served_by(life: Life, moment: float) -> bool:
    return life.registered_at is not None and life.registered_at <= moment


def stops_no_voter_without_a_majority_of_the_others(story: Story) -> None:
    for sent in story.world.stops:
        if not sent.is_voter:
            continue
        max_age = QUORUM_NEWS_S + pause_before_stop(story.schedule) + slowness(story.schedule)
        since = sent.at - max_age
        # with --allow-downtime, all others
        needed = min(story.world.controllers.majority, story.schedule.voters - 1)
        seen = story.world.controllers.were_caught_up(since, sent.at)
        assert any(len(ids - {sent.server.id}) >= needed for ids in seen)


def takes_no_replica_in_sync_from_a_partition_that_needs_it(story: Story) -> None:
    """As it is when the stop is sent. What happened since the last question to the brokers that are
    needed can be known to nobody, and that question is not old."""
    if not story.world.tells_placement or sum(s.is_broker for s in story.world.servers) == 1:
        return
    for sent in story.world.stops:
        if not sent.server.is_broker:
            continue
        batch = {one.server.id for one in story.world.stops if one.batch == sent.batch}
        since = sent.heard[0] - INSTANT_S
        slow = 3 * max(one.read for one in story.schedule.natures) + slowness(story.schedule)
        assert sent.at - since <= HEARD_S + slow + pause_before_stop(story.schedule)
        assert sent.at - sent.placed_at <= PLACED_S + slow + pause_before_stop(story.schedule)
        since = min(since, sent.placed_at - FETCH_S)
        seen = story.world.metadata.between(since - longest_lie(story.schedule), sent.at)
        assert any(spares(view, batch, story.schedule) for view in seen), (
            f"broker {sent.server.id} was stopped at {sent.at}"
        )


def spares(view: View, batch: set[int], schedule: Schedule) -> bool:
    return all(
        len(view.serving.intersection(one.in_sync) - batch)
        >= min(schedule.min_in_sync or len(one.assigned), len(one.assigned) - 1)
        for one in view.partitions
        if batch & set(one.assigned)
    )


def longest_lie(schedule: Schedule) -> float:
    """Return for how long (s) a broker passes off old metadata as new: nobody can see that."""
    lies = [one.lasts for one in schedule.faults if one.kind is Kind.LIAR]
    return min(max(lies, default=0.0), LONGEST_LIE_S)


def starts_what_it_stopped_though_the_quorum_is_lost(story: Story) -> None:
    if not story.world.is_kraft or story.fatal or any(is_of_host(one) for one in faults(story)):
        return
    for sent in story.world.stops:
        ended_at = sent.life.ended_at if sent.life is not None else sent.at
        if ended_at is None or story.lives_since(sent):
            continue
        if ended_at - sent.at + SEEN_GONE_S <= story.schedule.limit:
            assert story.tries(sent), f"broker {sent.server.id} was not started"


def faults(story: Story) -> tuple[Fault, ...]:
    return story.schedule.faults


def is_of_host(fault: Fault) -> bool:
    """Tell whether a fault hides a process from the tool, or keeps its commands from the host."""
    return fault.kind in (Kind.SSH, Kind.SSH_SLOW, Kind.SSH_CUT, Kind.TWO)


# Those on a busy cluster


def _backgrounds(story: Story, since: float, until: float) -> Iterator[list[Extra]]:
    """Yield the background partitions between two moments, as the metadata may have shown them."""
    moment = since - FETCH_S - story.deceit - story.delay
    while moment < until + 0.1:
        yield story.world.background.at(moment)
        moment += 0.1


def _lagging(extras: list[Extra], story: Story) -> list[Extra]:
    lagging = [extra for extra in extras if extra.out and not extra.adding]
    return [extra for extra in lagging if extra.topic not in story.schedule.accepted]


def counts_no_check_with_an_isr_blip_without_grace(story: Story) -> None:
    for sent in () if story.schedule.isr_grace else batches(story):
        for began, ended in sent.checks[-story.schedule.count :]:
            assert not all(_lagging(now, story) for now in _backgrounds(story, began, ended))


def stops_a_broker_only_while_its_partitions_are_fully_in_sync(story: Story) -> None:
    for first in batches(story):
        batch = {sent.server.id for sent in story.world.stops if sent.batch == first.batch}
        assert any(
            all(batch.isdisjoint(extra.assigned) for extra in _lagging(now, story))
            for now in _backgrounds(story, first.looked_at, first.at)
        )
        since = first.looked_at - story.deceit - story.delay - FETCH_S
        assert any(
            all(
                batch.isdisjoint(partition.replicas)
                or {*partition.replicas} <= {*partition.isr, *batch}
                for partition in view.under_replicated
            )
            for view in story.world.metadata.between(since, first.at)
        )


def finishes_unless_it_has_an_excuse(story: Story) -> None:
    """Progress: a tool that never restarts anything would keep most of the other promises."""
    assert story.end.status == 0 or any(applies(story) for applies in ALLOWED_FAILURES.values())


# every function of this file that returns nothing
PROMISES: list[Callable[[Story], None]] = [
    one
    for one in list(vars().values())
    if isfunction(one)
    and one.__module__ == __name__
    and one.__annotations__.get("return", "") is None
]


def is_kept(promise: Callable[[Story], None], story: Story) -> bool:
    try:
        promise(story)
    except AssertionError:
        return False
    return True
