//! The deterministic executor: one thread, one random number generator, and a clock that advances only when no task can run.
//!
//! Woken tasks run in rounds. Each round's tasks are sorted by id and then shuffled by the seed. The wake order therefore does
//! not matter (tokio's `watch` wakes its waiters in random order), and each seed tries a different interleaving.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{EventTrace, SeededRng, invariants::InvariantChecker, network::SimulatedNetwork};

type TaskFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type TaskId = u64;

/// A run fails as a livelock after this many rounds without the clock advancing.
const MAX_ROUNDS: u64 = 100_000;

/// Identifies one run of a manager's process. Id 0 is the test harness: the network, clients and fault injectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ProcessId(pub u64);

pub(super) const HARNESS: ProcessId = ProcessId(0);

thread_local! {
    static CURRENT: RefCell<Option<SimulatedWorld>> = const { RefCell::new(None) };
}

/// Whether this thread is inside a simulation.
pub(crate) fn is_running() -> bool {
    CURRENT.with_borrow(Option::is_some)
}

/// Returns the simulation that is running on this thread.
pub(crate) fn world() -> SimulatedWorld {
    let world = CURRENT.with_borrow(Clone::clone);
    world.expect("inside a simulation")
}

/// A handle to a simulation. Clones refer to the same simulation.
#[derive(Clone)]
pub(crate) struct SimulatedWorld {
    state: Arc<Mutex<SchedulerState>>,
    ready: Arc<Mutex<BTreeSet<TaskId>>>,
    /// The origin of the simulated clock. Its value does not matter, because only differences are used.
    origin: Instant,
    net: Arc<SimulatedNetwork>,
    invariants: Arc<InvariantChecker>,
}

struct SchedulerState {
    now: Duration,
    random: SeededRng,
    trace: EventTrace,
    tasks: BTreeMap<TaskId, SimulatedTask>,
    timers: BTreeMap<(Duration, u64), Waker>,
    /// The last id assigned to a task, timer or process.
    last_id: u64,
    /// The process whose task is being polled.
    current_process: ProcessId,
    paused: BTreeSet<ProcessId>,
    killed: BTreeSet<ProcessId>,
    /// Number of rounds since the clock last advanced.
    rounds: u64,
    /// The first failure of the run.
    failure: Option<String>,
}

struct SimulatedTask {
    process: ProcessId,
    waker: Waker,
    /// `None` while the task is being polled.
    future: Option<TaskFuture>,
}

struct TaskWaker {
    id: TaskId,
    ready: Arc<Mutex<BTreeSet<TaskId>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.id);
    }
}

impl SimulatedWorld {
    /// Runs `main` to completion. Returns the event trace, the elapsed simulated time and the first failure, if any.
    pub(super) fn run(
        seed: u64,
        main: impl Future<Output = ()> + Send + 'static,
    ) -> (EventTrace, Duration, Result<(), String>) {
        let world = Self {
            state: Arc::new(Mutex::new(SchedulerState {
                now: Duration::ZERO,
                random: SeededRng::new(seed),
                trace: EventTrace::default(),
                tasks: BTreeMap::new(),
                timers: BTreeMap::new(),
                last_id: 0,
                current_process: HARNESS,
                paused: BTreeSet::new(),
                killed: BTreeSet::new(),
                rounds: 0,
                failure: None,
            })),
            ready: Arc::default(),
            origin: Instant::now(),
            net: Arc::default(),
            invariants: Arc::default(),
        };
        CURRENT.set(Some(world.clone()));
        let main = world.spawn(HARNESS, main);
        while world.failure().is_none() && world.has_task(main) && world.run_round() {}
        if world.has_task(main) && world.failure().is_none() {
            world.fail("nothing can run any more, and nothing is waited for".into());
        }
        let tasks = std::mem::take(&mut world.state.lock().tasks);
        drop(tasks);
        CURRENT.set(None);
        let mut state = world.state.lock();
        let trace = std::mem::take(&mut state.trace);
        let result = state.failure.take().map_or(Ok(()), Err);
        state.timers.clear();
        (trace, state.now, result)
    }

    /// Polls the ready tasks or, if there are none, advances the clock to the next timer. Returns `false` if there is no timer
    /// either.
    fn run_round(&self) -> bool {
        let batch = self.batch();
        if batch.is_empty() {
            return self.advance_time();
        }
        for id in batch {
            self.poll(id);
            if self.state.lock().failure.is_some() {
                return true;
            }
        }
        true
    }

    fn batch(&self) -> Vec<TaskId> {
        let mut state = self.state.lock();
        state.rounds += 1;
        if state.rounds > MAX_ROUNDS {
            let message = format!("something runs for ever at {:?}", state.now);
            state.failure.get_or_insert(message);
            return Vec::new();
        }
        let mut ready = self.ready.lock();
        ready.retain(|id| state.tasks.contains_key(id));
        let is_runnable = |id: &TaskId| !state.paused.contains(&state.tasks[id].process);
        let mut batch: Vec<TaskId> = ready.iter().copied().filter(is_runnable).collect();
        for id in &batch {
            ready.remove(id);
        }
        state.random.shuffle(&mut batch);
        batch
    }

    fn poll(&self, id: TaskId) {
        let (mut future, waker) = {
            let mut state = self.state.lock();
            let Some(task) = state.tasks.get_mut(&id) else {
                return;
            };
            let Some(future) = task.future.take() else {
                return;
            };
            let (waker, process) = (task.waker.clone(), task.process);
            state.current_process = process;
            let now = state.now;
            state.trace.record("run", &[id, now.as_nanos() as u64]);
            (future, waker)
        };
        let mut context = Context::from_waker(&waker);
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut context)));
        let mut state = self.state.lock();
        state.current_process = HARNESS;
        let finished = match polled {
            Ok(Poll::Pending) => {
                if let Some(task) = state.tasks.get_mut(&id) {
                    task.future = Some(future);
                    return;
                }
                // The task's process was killed during the poll.
                None
            }
            Ok(Poll::Ready(())) => state.tasks.remove(&id),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|it| (*it).into()));
                let text = text.unwrap_or_else(|| "something".into());
                state
                    .failure
                    .get_or_insert(format!("a task panicked: {text}"));
                state.tasks.remove(&id)
            }
        };
        drop(state);
        drop(future);
        drop(finished);
    }

    fn advance_time(&self) -> bool {
        let due: Vec<Waker> = {
            let mut state = self.state.lock();
            let Some((&(next, _), _)) = state.timers.first_key_value() else {
                return false;
            };
            state.now = state.now.max(next);
            state.rounds = 0;
            let now = state.now;
            let later = state.timers.split_off(&(now, u64::MAX));
            let due = std::mem::replace(&mut state.timers, later);
            due.into_values().collect()
        };
        due.iter().for_each(Waker::wake_by_ref);
        true
    }

    fn has_task(&self, id: TaskId) -> bool {
        self.state.lock().tasks.contains_key(&id)
    }

    /// Spawns a task in `process`, unless that process has been killed.
    pub(super) fn spawn(
        &self,
        process: ProcessId,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> TaskId {
        let future: TaskFuture = Box::pin(future);
        let mut state = self.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        if state.killed.contains(&process) {
            drop(state);
            drop(future);
            return id;
        }
        let waker = Waker::from(Arc::new(TaskWaker {
            id,
            ready: self.ready.clone(),
        }));
        let task = SimulatedTask {
            process,
            waker,
            future: Some(future),
        };
        state.tasks.insert(id, task);
        self.ready.lock().insert(id);
        id
    }

    /// Kills a process immediately. None of its tasks ever runs again.
    pub(super) fn kill(&self, process: ProcessId) {
        let removed: Vec<SimulatedTask> = {
            let mut state = self.state.lock();
            state.killed.insert(process);
            state.paused.remove(&process);
            let ids: Vec<TaskId> = state
                .tasks
                .iter()
                .filter(|(_, it)| it.process == process)
                .map(|(id, _)| *id)
                .collect();
            ids.iter().filter_map(|id| state.tasks.remove(id)).collect()
        };
        drop(removed);
    }

    /// Pauses or resumes a process.
    pub(super) fn pause(&self, process: ProcessId, paused: bool) {
        let mut state = self.state.lock();
        if paused {
            state.paused.insert(process);
        } else {
            state.paused.remove(&process);
        }
    }

    /// Returns the process whose task is being polled.
    pub(super) fn current_process(&self) -> ProcessId {
        self.state.lock().current_process
    }

    pub(super) fn new_process(&self) -> ProcessId {
        let mut state = self.state.lock();
        state.last_id += 1;
        ProcessId(state.last_id)
    }

    pub(super) fn net(&self) -> &SimulatedNetwork {
        &self.net
    }

    pub(super) fn invariants(&self) -> &InvariantChecker {
        &self.invariants
    }

    /// Time since the simulation began.
    pub(super) fn elapsed(&self) -> Duration {
        self.state.lock().now
    }

    pub(crate) fn now(&self) -> Instant {
        self.origin + self.elapsed()
    }

    pub(crate) fn random<T>(&self, draw: impl FnOnce(&mut SeededRng) -> T) -> T {
        draw(&mut self.state.lock().random)
    }

    pub(super) fn record(&self, event: &str, numbers: &[u64]) {
        let mut state = self.state.lock();
        let now = state.now;
        state.trace.record(event, numbers);
        state.trace.log(now, event, numbers);
    }

    pub(super) fn fail(&self, reason: String) {
        self.state.lock().failure.get_or_insert(reason);
    }

    fn failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Sets a timer that wakes `waker` at `at`. Returns the key for [`Self::cancel`].
    fn wake_at(&self, at: Duration, waker: Waker) -> (Duration, u64) {
        let mut state = self.state.lock();
        state.last_id += 1;
        let key = (at, state.last_id);
        state.timers.insert(key, waker);
        key
    }

    fn cancel(&self, key: (Duration, u64)) {
        let removed = self.state.lock().timers.remove(&key);
        drop(removed);
    }

    pub(crate) fn sleep(&self, duration: Duration) -> SimulatedSleep {
        self.sleep_until(self.elapsed() + duration)
    }

    pub(super) fn sleep_until(&self, at: Duration) -> SimulatedSleep {
        SimulatedSleep {
            world: self.clone(),
            at,
            timer: None,
        }
    }

    pub(crate) fn sleep_until_instant(&self, at: Instant) -> SimulatedSleep {
        self.sleep_until(at.saturating_duration_since(self.origin))
    }
}

/// A future that completes when the simulated clock reaches its deadline.
pub(crate) struct SimulatedSleep {
    world: SimulatedWorld,
    at: Duration,
    timer: Option<(Duration, u64)>,
}

impl Future for SimulatedSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if let Some(timer) = self.timer.take() {
            self.world.cancel(timer);
        }
        if self.world.elapsed() >= self.at {
            return Poll::Ready(());
        }
        let timer = self.world.wake_at(self.at, context.waker().clone());
        self.timer = Some(timer);
        Poll::Pending
    }
}

impl Drop for SimulatedSleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.world.cancel(timer);
        }
    }
}
