"""`regnal aws-tags`, tested against a fake EC2 (P-OPS-05, contract 8.6)."""

import json
import subprocess
import sys
from pathlib import Path
from urllib.parse import parse_qs

import pytest

from tests.servers.http_responder import Request, http_responder

pytestmark = pytest.mark.heavy

pytest.importorskip("boto3")

VOLUMES = """\
<DescribeVolumesResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><volumeSet>
<item><volumeId>vol-1</volumeId></item><item><volumeId>vol-2</volumeId></item>
</volumeSet></DescribeVolumesResponse>"""
TAGGED = """\
<CreateTagsResponse xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"><return>true</return>
</CreateTagsResponse>"""


class FakeEC2:
    """A fake EC2 API and metadata service, served at one address."""

    def __init__(self) -> None:
        self.tags: dict[str, dict[str, str]] = {}
        self.instance = json.dumps({"instanceId": "i-1", "region": "eu-central-1"})

    def respond(self, request: Request) -> tuple[int, str]:
        if request.line == "PUT /latest/api/token":
            return 200, "a token"
        if request.line == "GET /latest/dynamic/instance-identity/document":
            is_authorized = request.headers.get("x-aws-ec2-metadata-token") == "a token"
            return (200, self.instance) if is_authorized else (401, "")
        assert request.line == "POST /"
        parameters = {
            name: values[0] for name, values in parse_qs(request.body).items()
        }
        if parameters["Action"] == "DescribeVolumes":
            assert parameters["Filter.1.Value.1"] == "i-1"
            return 200, VOLUMES
        assert parameters["Action"] == "CreateTags"
        for name, resource in parameters.items():
            if name.startswith("ResourceId."):
                self.tags[resource] = {
                    parameters["Tag.1.Key"]: parameters["Tag.1.Value"]
                }
        return 200, TAGGED


def run(url: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the command in a clean environment with all endpoints and proxies set to
    `url`.
    """
    return subprocess.run(
        [str(Path(sys.executable).with_name("regnal")), "aws-tags", *arguments],
        env={
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": url,
            "AWS_ENDPOINT_URL": url,
            "AWS_ACCESS_KEY_ID": "id",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_CONFIG_FILE": "/dev/null",
            "AWS_SHARED_CREDENTIALS_FILE": "/dev/null",
            "HTTP_PROXY": url,
            "HTTPS_PROXY": url,
            "NO_PROXY": "127.0.0.1",
        },
        capture_output=True,
        text=True,
        check=False,
    )


def test_instance_and_its_volumes_are_tagged_with_the_role() -> None:
    cloud = FakeEC2()
    with http_responder(cloud.respond) as url:
        done = run(url, "on_role_change", "primary", "demo")

    assert (done.returncode, done.stderr) == (0, "")
    tagged = {"Role": "primary"}
    assert cloud.tags == {"i-1": tagged, "vol-1": tagged, "vol-2": tagged}


def test_nothing_is_tagged_outside_ec2() -> None:
    cloud = FakeEC2()
    cloud.instance = "<html>a router</html>"
    with http_responder(cloud.respond) as url:
        done = run(url, "on_start", "replica", "demo")

    assert done.returncode == 1
    assert f"could not get this instance's identity from {url}" in done.stderr
    assert cloud.tags == {}


@pytest.mark.parametrize("arguments", [(), ("on_reload", "primary", "demo")])
def test_other_arguments_print_the_usage(arguments: tuple[str, ...]) -> None:
    cloud = FakeEC2()
    with http_responder(cloud.respond) as url:
        done = run(url, *arguments)

    assert done.returncode == 1
    assert done.stderr.startswith("Usage: regnal aws-tags ")
    assert cloud.tags == {}
