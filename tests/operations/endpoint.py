"""An S3 endpoint that only the environment names."""

import socket

from commands import Site, broker


def endpoint(site: Site) -> None:
    with socket.create_server(("127.0.0.1", 0)) as store:
        store.settimeout(60)
        variables = [f"AWS_ENDPOINT_URL=http://127.0.0.1:{store.getsockname()[1]}", "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"]
        options = {"listeners": f"PLAINTEXT://127.0.0.1:{broker.free_port()}", "log.dirs": "data"}
        options |= {"remote.log.storage.system.enable": "true", "rsm.config.storage.s3.bucket.name": "tier"}
        site.start(["env", "-i", *variables, str(site.milena), "server", str(site.properties("node", options))])
        with store.accept()[0] as connection:
            assert b" /tier" in connection.recv(1000)
