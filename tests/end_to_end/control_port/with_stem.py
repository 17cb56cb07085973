"""Usage: with_stem.py CONTROL_PORT BACKEND. Prints the address of a new service once it is
published, and removes the service at the next line of input."""

import sys

from stem.control import Controller

with Controller.from_port(port=int(sys.argv[1])) as controller:
    controller.authenticate()
    service = controller.create_ephemeral_hidden_service(
        {80: sys.argv[2]}, await_publication=True, max_streams=10
    )
    assert controller.list_ephemeral_hidden_services() == [service.service_id]
    assert service.private_key_type == "ED25519-V3"
    print(service.service_id + ".onion", flush=True)
    sys.stdin.readline()
    assert controller.remove_ephemeral_hidden_service(service.service_id)
    assert controller.list_ephemeral_hidden_services() == []
