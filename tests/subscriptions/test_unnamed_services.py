"""Services whose workers have no name do not share a job by chance."""

import asyncio
import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support.command import SECONDS, environment

pytestmark = pytest.mark.slow

SERVICE = """
import asyncio, datetime, sys, rqfast
from rqfast.worker.lifespan import serving

worker = rqfast.Worker({url!r}, **{options!r})
for group in {groups!r}:
    worker.subscriber(group=group, name=group)(lambda event: None)

@worker.every(datetime.timedelta(hours=1))
def cleanup(): ...

async def serve():
    async with serving(worker):
        print("serving", flush=True)
        await asyncio.to_thread(sys.stdin.read)

if __name__ == "__main__":
    asyncio.run(serve())
"""


@pytest.fixture
def service(place, tmp_path):
    @contextmanager
    def start(path, *groups, is_script=True, **options):
        """Yield the error of the service, or "" while it runs."""
        file = tmp_path / f"{path}.py"
        file.parent.mkdir(exist_ok=True)
        file.write_text(SERVICE.format(url=place.url, options=place.options | options, groups=groups))
        imports = f"import asyncio, {path.replace('/', '.')} as module; asyncio.run(module.serve())"
        command = [sys.executable, "-B", *([file] if is_script else ["-c", imports])]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(command, cwd=tmp_path, env=environment(tmp_path), text=True, **pipes) as process:
            try:
                yield "" if process.stdout.readline() else process.stderr.read()
                process.communicate(timeout=SECONDS)
            finally:
                process.kill()

    return start


async def served(place):
    async with place.connect() as queue:
        return [one.serves for one in await queue.workers()]


@pytest.mark.parametrize("is_script", [True, False], ids=["scripts", "packages"])
def test_the_second_service_is_refused(place, service, is_script):
    first, second = ("billing", "search") if is_script else ("billing/jobs", "search/jobs")
    with service(first, "invoices", is_script=is_script) as error:
        assert not error
        before = asyncio.run(served(place))
        with service(second, "pages", is_script=is_script) as error:
            assert "ConfigError: the job 'cleanup' of module 'search" in error
        assert asyncio.run(served(place)) == before
    with service(second, "pages", is_script=is_script) as error:
        assert not error


def test_one_module_is_one_service_however_it_starts(service):
    with service("shop/jobs", "orders") as first, service("shop/jobs", "mails", is_script=False) as second:
        assert not first + second


@pytest.mark.skipif(sys.platform == "win32", reason="a link needs a privilege there")
def test_a_link_to_a_script_is_the_same_service(service, tmp_path):
    (tmp_path / "link.py").symlink_to("app.py")
    with service("app") as first, service("link") as second:
        assert not first + second


def test_a_deploy_can_move_a_job_to_another_module(service):
    with service("app", "orders") as old, service("jobs", "orders", "mails") as new:
        assert not old + new


def test_a_name_decides_whatever_the_modules_are(service):
    with service("app", name="shop") as old, service("jobs", name="shop") as new:
        assert not old + new
