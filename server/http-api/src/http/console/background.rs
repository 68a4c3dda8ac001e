//! A value that a thread fetches on demand, because the disk or the archive may hang.
//!
//! Laws: (1) at most one thread fetches; (2) a caller waits only briefly, and then gets the last
//! value; (3) a value is kept a hundred times as long as its fetch took, up to [`AGE_MAX`].
//!
//! Worked example: listing an archive takes 3 s. The first caller gets null. Later callers get the
//! listing, and none of them starts another one for five minutes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::sync::watch::Sender;

const PATIENCE: Duration = Duration::from_millis(250);
const AGE_MAX: Duration = Duration::from_secs(600);

pub(super) struct Background {
    /// The last value, and when to fetch the next. The time is `None` while a thread fetches.
    state: Sender<(Value, Option<Instant>)>,
    fetch: Arc<dyn Fn() -> Value + Send + Sync>,
    age_min: Duration,
}

impl Background {
    /// A value is kept for at least `age_min`.
    pub(super) fn new(
        age_min: Duration,
        fetch: impl Fn() -> Value + Send + Sync + 'static,
    ) -> Background {
        Background {
            state: Sender::new((Value::Null, Some(Instant::now()))),
            fetch: Arc::new(fetch),
            age_min,
        }
    }

    pub(super) async fn get(&self) -> Value {
        let began = Instant::now();
        if self.state.send_if_modified(|(_, due)| due.take_if(|due| *due <= began).is_some()) {
            let (state, fetch, age_min) = (self.state.clone(), self.fetch.clone(), self.age_min);
            let mut changes = state.subscribe();
            let thread = std::thread::Builder::new().name("console".into()).spawn(move || {
                let value = fetch();
                let age = (began.elapsed() * 100).clamp(age_min, AGE_MAX);
                state.send_replace((value, Some(Instant::now() + age)));
            });
            match thread {
                Ok(_) => drop(tokio::time::timeout(PATIENCE, changes.changed()).await),
                Err(_) => self.state.send_modify(|(_, due)| *due = Some(began + age_min)),
            }
        }
        self.state.borrow().0.clone()
    }
}
