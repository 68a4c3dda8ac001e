# What a page's commands run after: a terminal in which `holdfast` is the program under test.
#
# A member continues in the background, as if it had a terminal of its own. It replaces the member of the same name. So
# does a gateway or a proxy. A watch ends after its first events. Commands that change the machine or take long do
# nothing here.
# shellcheck shell=bash
set -Eeuo pipefail
shopt -s expand_aliases
exec </dev/null 2>&1
trap 'echo "failed: $BASH_COMMAND"' ERR
kill_members() { for file in "$LOGS"/*.pid; do kill -KILL "$(cat "$file")" || true; done 2>/dev/null; }
trap kill_members EXIT

cargo() { if [[ $* = 'run --release' ]]; then serve && cat "$LOGS/default.log"; fi; }
apt() { :; }
server/packaging/build() { :; }
podman() { :; }
go() { :; }
sudo() { "$@"; }
systemctl() { serve; }
etcdutl() { "$HOLDFAST" util "$@"; }
timeout() { command timeout "$@" || (($? == 124)); }

holdfast() {
    case ${1:-} in
    ctl) speak "$@" ;;
    gateway | grpc-proxy) forward "$@" ;;
    util | --help | --version) "$HOLDFAST" "$@" ;;
    *) serve "$@" ;;
    esac
}

# Starts a member, and waits until it serves.
serve() (
    flags=" $* " name=default
    if [[ $flags = *' --name '* ]]; then
        name=${flags#* --name }
        name=${name%% *}
    fi
    stop "$name"
    if [[ $flags != *' --listen-client-urls '* ]]; then
        export ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379 ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:2379
    fi
    if [[ $flags != *' --listen-peer-urls '* ]]; then
        export ETCD_LISTEN_PEER_URLS=http://127.0.0.1:2380 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:2380
        export ETCD_INITIAL_CLUSTER=$name=http://127.0.0.1:2380
    fi
    : >"$LOGS/$name.log"
    "$HOLDFAST" "$@" >"$LOGS/$name.log" 2>&1 &
    echo $! >"$LOGS/$name.pid"
    until grep -q 'ready to serve client requests' "$LOGS/$name.log"; do
        kill -0 $! || { cat "$LOGS/$name.log" && return 1; }
        sleep 0.05
    done
)

# Stops a member, if it runs.
stop() {
    local pid
    pid=$(cat "$LOGS/$1.pid" 2>/dev/null) || return 0
    kill -TERM "$pid" 2>/dev/null || return 0
    while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
}

# Runs the client, when all members that were started with `&` serve.
speak() {
    wait
    if [[ -z ${ETCDCTL_ENDPOINTS:-} && $* != *--endpoints* ]]; then
        local -x ETCDCTL_ENDPOINTS=127.0.0.1:2379
    fi
    case " $* " in
    # This takes a minute, and fails on a slow disk.
    *' check perf '*) ;;
    *' watch '*) watch "$@" ;;
    *' make-mirror '*) mirror "$@" ;;
    *' member remove '* | *' member add '*) change "$@" ;;
    *) "$HOLDFAST" "$@" ;;
    esac
}

# Changes the members. That is refused until they have been connected for five seconds, which readers take anyway.
change() {
    local answer
    until answer=$("$HOLDFAST" "$@" 2>&1); do
        [[ $answer = *'unhealthy cluster'* ]] || { echo "$answer" && return 1; }
        sleep 0.2
    done
    echo "$answer"
}

# Starts a gateway or a proxy, and waits until it listens.
forward() {
    wait
    stop forward
    [[ $* = *--listen-addr* ]] || set -- "$@" --listen-addr 127.0.0.1:23790
    "$HOLDFAST" "$@" >"$LOGS/forward.log" 2>&1 &
    echo $! >"$LOGS/forward.pid"
    disown
    until (exec 3<>/dev/tcp/127.0.0.1/23790) 2>/dev/null; do
        kill -0 "$(cat "$LOGS/forward.pid")" || { cat "$LOGS/forward.log" && return 1; }
        sleep 0.05
    done
}

# Prints the first events of a watch. Another client changes the key until there are some.
watch() {
    local words=("$@") at=0
    while [ "${words[at]}" != watch ]; do at=$((at + 1)); done
    "$HOLDFAST" "$@" >"$LOGS/stream" &
    until [ -s "$LOGS/stream" ]; do
        "$HOLDFAST" "${words[@]:0:at}" put "${words[at + 1]}" changed >"$LOGS/put"
    done
    end_stream $!
}

# Copies from a cluster that has a key, until the key is at the destination.
mirror() {
    "$HOLDFAST" "${@:1:$#-2}" put mirrored yes
    "$HOLDFAST" "$@" &
    until "$HOLDFAST" ctl --endpoints "${*: -1}" get mirrored | grep -q yes; do kill -0 $!; done
    kill $! && wait $! || true
}

# Ends a stream (`-N`) after its first lines.
curl() {
    if [[ " $* " = *' -N '* ]]; then
        command curl -s "$@" >"$LOGS/stream" &
        end_stream $!
    else
        command curl "$@"
    fi
}

# Waits until a process has printed something, ends it, and prints that.
end_stream() {
    until [ -s "$LOGS/stream" ]; do kill -0 "$1" && sleep 0.05; done
    kill "$1" && wait "$1" || true
    cat "$LOGS/stream"
}
