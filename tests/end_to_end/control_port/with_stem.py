"""Usage: with_stem.py CONTROL_PORT BACKEND. Prints the address of a new service once it is
published, and removes the service at the next line of input."""

import sys

from stem.connection import connect
from stem.version import Version

with connect(control_port=("127.0.0.1", int(sys.argv[1])), control_socket=None) as controller:
    assert controller.get_version() >= Version("0.4.9")
    assert "PROGRESS=100" in controller.get_info("status/bootstrap-phase")
    assert controller.get_info("status/circuit-established") == "1"
    assert controller.get_circuits() == []
    service = controller.create_ephemeral_hidden_service(
        {80: sys.argv[2]}, await_publication=True, max_streams=10
    )
    assert controller.list_ephemeral_hidden_services() == [service.service_id]
    assert service.private_key_type == "ED25519-V3"
    print(service.service_id + ".onion", flush=True)
    sys.stdin.readline()
    assert controller.remove_ephemeral_hidden_service(service.service_id)
    assert controller.list_ephemeral_hidden_services() == []
