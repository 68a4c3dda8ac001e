"""Clients that write through the Service, over connections that stay open.

Like etcd's client, they wait for a connection and log in again when their token is refused. They repeat no other
request.
"""

import itertools
from threading import Event, Thread

import grpc

from tools import until


class Load:
    numbers = itertools.count()

    def __init__(self, host: str, tls: grpc.ChannelCredentials | None, password: str, port: int = 2379) -> None:
        self.target, self.tls, self.password, self.stopped = f"{host}:{port}", tls, password, Event()
        self.acknowledged: list[str] = []
        self.failures: list[str] = []
        self.threads = [Thread(target=self.write, daemon=True) for _ in range(4)]
        for thread in self.threads:
            thread.start()

    def progress(self) -> None:
        goal = len(self.acknowledged) + 20
        until("the cluster takes writes", lambda: len(self.acknowledged) >= goal)

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def write(self) -> None:
        target, options = self.target, [("grpc.use_local_subchannel_pool", 1), ("grpc.max_reconnect_backoff_ms", 2000)]
        channel = grpc.secure_channel(target, self.tls, options) if self.tls else grpc.insecure_channel(target, options)
        token = ""
        with channel:
            while not self.stopped.wait(0.1):
                key = f"load/{next(self.numbers)}"
                try:
                    if self.password and not token:
                        answer = call(channel, "Auth/Authenticate", ("root", self.password), "")
                        # The token follows the header. Each has a tag and a length of one byte.
                        token = answer[answer[1] + 4 :].decode()
                    call(channel, "KV/Put", (key, key), token)
                    self.acknowledged.append(key)
                except grpc.RpcError as error:
                    if error.details() == "etcdserver: invalid auth token":
                        token = ""
                    else:
                        self.failures.append(f"{error.code().name}: {error.details()}")


def call(channel: grpc.Channel, method: str, fields: tuple[str, str], token: str) -> bytes:
    """Sends a message whose fields 1 and 2 are short ASCII texts."""
    request = b"".join(bytes([number << 3 | 2, len(text)]) + text.encode() for number, text in enumerate(fields, 1))
    stub: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/etcdserverpb.{method}")
    return stub(request, timeout=10, metadata=(("token", token),) if token else (), wait_for_ready=True)
