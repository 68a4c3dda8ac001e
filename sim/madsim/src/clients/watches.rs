//! The clients that watch keys. Each resumes its watchers on another host when its stream ends.

use std::cell::RefCell;
use std::time::Duration;

use holdfast_core::watch::{WatchRequest, WatchResponse};
use holdfast_sim::clients::wire::{answer, request};
use holdfast_sim::clients::workload::KnownRevisions;
use holdfast_sim::clients::workload::watch::{Notice, WatchClient};
use holdfast_sim::config::RngPurpose;
use holdfast_sim::hardware::clock::Moment;
use holdfast_sim::laws::Seen;
use madsim::time::{sleep, timeout};

use super::{Channel, PAUSE, User, in_use};
use crate::world::{Phase, World, truth};

pub(crate) async fn run(world: &World, number: usize, client: &RefCell<WatchClient>) {
    loop {
        let requests = client.borrow_mut().open(world.hosts.len());
        let host = in_use(world, client.borrow().member);
        if let Some(channel) = Channel::open(world, host).await {
            let user = User::of(world, (number + 1) % world.config.work.clients);
            watch(world, client, &channel, &user, requests).await;
        }
        client.borrow_mut().lost();
        sleep(PAUSE).await;
    }
}

/// Watches until the stream ends, or the client leaves it.
async fn watch(
    world: &World,
    client: &RefCell<WatchClient>,
    channel: &Channel,
    user: &User,
    mut requests: Vec<WatchRequest>,
) -> Option<()> {
    let opened = truth();
    let mut stream = channel.call("/etcdserverpb.Watch/Watch", &user.by).await?;
    let mut rng = RngPurpose::Ties.rng(world.config.seed).fork(truth().0);
    loop {
        for request in requests {
            if let WatchRequest::Create(create) = &request {
                let (client, member) = (client.borrow(), channel.member);
                let (spec, stream) = (client.spec(create.id), client.stream?);
                let (user, login) = (user.name.as_deref(), user.login);
                world.see(&Seen::WatchAsked { spec, stream, member, user, login });
            }
            stream.send(&request::watch(&request), false);
        }
        let end = truth().after(Duration::from_millis(rng.between(100, 1_000)));
        while let Ok(message) = timeout(end.since(truth()), stream.next()).await {
            match answer::watch(channel.origin, &message.ok()?) {
                Ok(response) => {
                    receive(world, &mut client.borrow_mut(), channel, opened, &response)
                }
                Err(breach) => world.broke("V6", format!("member {}: {breach}", channel.member)),
            }
        }
        let mut client = client.borrow_mut();
        requests = match world.phase.get() {
            Phase::Chaos | Phase::Heal => client.act(KnownRevisions::of(&world.model()))?,
            Phase::Settle | Phase::Over => {
                client.unheard += 1;
                client.revive().into_iter().chain([WatchRequest::Progress]).collect()
            }
        };
    }
}

fn receive(
    world: &World,
    client: &mut WatchClient,
    channel: &Channel,
    opened: Moment,
    response: &WatchResponse,
) {
    let (member, events) = (channel.member, response.events.len() as u64);
    world.note(format_args!("m{member} sends {events} events at {}", response.revision));
    world.count(|counts| counts.watch_events += events);
    let verdict = world.verifier.borrow().check_watch_end(member, opened, response);
    if let Err(breach) = verdict {
        world.broke("W0", breach);
    }
    let mut notices = Vec::new();
    if let Err(breach) = client.receive(response, &mut notices) {
        world.broke("W0", breach);
    }
    for (spec, notice) in &notices {
        world.see(&Seen::Noticed { spec, notice });
        if let Notice::Events(events) = notice {
            events.iter().for_each(|event| world.verifier.borrow_mut().raise_floor(event.revision));
        }
    }
}
