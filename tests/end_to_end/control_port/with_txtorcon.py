"""Usage: with_txtorcon.py CONTROL_PORT BACKEND. Prints the address of a new service once it is
published, and removes the service at the next line of input."""

import sys

import txtorcon
from twisted.internet import defer, endpoints, task


async def main(reactor):
    port = endpoints.TCP4ClientEndpoint(reactor, "127.0.0.1", int(sys.argv[1]))
    tor = await txtorcon.connect(reactor, port)
    # Tahoe-LAFS starts in this way.
    state = await txtorcon.build_tor_connection(port)
    assert not state.circuits and not state.routers
    service = await tor.create_onion_service([(80, sys.argv[2])])
    assert service.private_key.startswith("ED25519-V3:")
    print(service.hostname, flush=True)
    sys.stdin.readline()
    await service.remove()
    assert await tor.protocol.get_info("onions/current") == {"onions/current": ""}


task.react(lambda reactor: defer.ensureDeferred(main(reactor)))
