"""The command line."""

import argparse
import os
import re
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from . import containment, controllers, images, lifecycle, namespaces, node, outside
from .state import Cluster
from .system import HOME, Failure

CHECKOUT = HOME.parents[2]
# The cluster starts its own processes with these verbs.
INTERNAL: dict[str, Callable[[Cluster], None]] = {
    "_unshare": namespaces.unshare,
    "_node": node.supervise,
    "_policies": controllers.enforce_policies,
    "_volumes": controllers.provide_volumes,
    "_admit": controllers.admit_pod,
    "_settings": containment.compare_settings,
}


def shaped(pattern: str, expected: str) -> Callable[[str], str]:
    def checked(text: str) -> str:
        if not re.fullmatch(pattern, text, re.ASCII):
            raise argparse.ArgumentTypeError(f"`{text}` is not {expected}")
        return text

    return checked


def port(text: str) -> int:
    if not 1 <= int(text) <= 65535:
        raise argparse.ArgumentTypeError(f"{text} is not between 1 and 65535")
    return int(text)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="A real Kubernetes of one node, for tests. Run it as root.")
    directory = os.environ.get("TEST_CLUSTER_DIR") or CHECKOUT / "target/test-cluster"
    parser.add_argument("--dir", type=Path, default=directory, help="the cluster's state (TEST_CLUSTER_DIR)")
    parser.add_argument(
        "--backend",
        type=shaped("|".join(lifecycle.BACKENDS), " or ".join(lifecycle.BACKENDS)),
        default=os.environ.get("TEST_CLUSTER_BACKEND") or "namespaces",
        help="namespaces (the default) or kind (TEST_CLUSTER_BACKEND)",
    )
    verbs = parser.add_subparsers(dest="verb", required=True, metavar="VERB")
    verbs.add_parser("install", help="fetch the programs into TEST_CLUSTER_TOOLS; `up` does so too")
    up = verbs.add_parser("up", help="start an empty cluster")
    up.add_argument("--memory", type=shaped(r"[1-9]\d*[MG]", "a size such as 8G"), default="8G", help="the limit (8G)")

    image = verbs.add_parser("image", help="import a binary as the images grey and grey-worker")
    image.add_argument("binary", type=Path)
    image.add_argument("tags", nargs="+", type=shaped(r"\w[\w.-]{0,127}", "a tag such as 1.2.0"))
    image.add_argument("--registry", default="", help="the start of the names, such as registry.example.com/team")
    image.add_argument("--checkout", type=Path, default=CHECKOUT, help="use deploy/image of this directory")
    for flag, pattern, shape, meaning in (
        ("--add", r"[^:]+:(/[^/]+)+", "FILE:/PATH", "add or replace a file"),
        ("--env", r"\w+=.*", "NAME=VALUE", "set a variable"),
    ):
        image.add_argument(flag, action="append", default=[], type=shaped(pattern, shape), metavar=shape, help=meaning)

    expose = verbs.add_parser("expose", help="put a TCP proxy before a Service, and print its address")
    target = "NAMESPACE/SERVICE:PORT"
    expose.add_argument("target", type=shaped(r"[\w-]+/[\w-]+:\d+", target), metavar=target)
    expose.add_argument("--port", type=port, help="the proxy's port; by default that of the Service")
    host = shaped(r"[\w.-]+", "a host name")
    expose.add_argument("--name", action="append", default=[], type=host, help="a name of the proxy for `outside`")

    for verb, place in (("run", "the node's network, with kubectl"), ("outside", "a network with only the proxy")):
        verbs.add_parser(verb, help=f"run a command in {place}").add_argument("command", nargs=argparse.REMAINDER)
    verbs.add_parser("check", help="check the daemons, the routes, the policies and the machine's settings")
    verbs.add_parser("down", help="stop the cluster, and remove its directory")
    for verb in INTERNAL:
        verbs.add_parser(verb)
    options = parser.parse_args()
    if options.verb in ("run", "outside") and not options.command:
        parser.error(f"`{options.verb}` needs a command")
    return options


def import_images(cluster: Cluster, options: argparse.Namespace) -> None:
    backend = lifecycle.backend_of(cluster)
    built = images.of_grey(options.checkout, options.binary, options.registry, options.tags)
    for image in built:
        image.files |= {target: Path(source) for source, target in (pair.split(":", 1) for pair in options.add)}
        image.env |= dict(pair.split("=", 1) for pair in options.env)
    with tempfile.TemporaryDirectory(dir=cluster.directory) as scratch:
        backend.load(cluster, images.write_archive(Path(scratch), cluster.tools / "base.tar", built))


def become(cluster: Cluster, command: list[str]) -> None:
    # The machine's HTTP proxy is out of reach.
    env = {key: value for key, value in os.environ.items() if not re.fullmatch("(https?|all)_proxy", key.lower())}
    env["PATH"] = f"{cluster.tools}/bin:{env.get('PATH', os.defpath)}"
    env["KUBECONFIG"] = str(cluster / "kubeconfig")
    env["KUBECACHEDIR"] = str(cluster / "cache")
    env["TEST_CLUSTER_DIR"] = str(cluster.directory)
    # Python ignores these, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvpe(command[0], command, env)


def perform(options: argparse.Namespace) -> None:
    cluster = Cluster(options.dir.resolve())
    if os.geteuid() != 0 and options.verb != "install":
        raise Failure("only root can create and enter the node's namespaces: use sudo")
    match options.verb:
        case "install":
            lifecycle.BACKENDS[options.backend].install()
        case "up":
            signal.signal(signal.SIGTERM, signal.default_int_handler)
            print(f"Starting a cluster in {cluster.directory}", file=sys.stderr)
            lifecycle.up(cluster, options.backend, options.memory)
        case "image":
            import_images(cluster, options)
        case "run":
            become(cluster, [*cluster.enter(), *options.command])
        case "expose":
            print(outside.expose(cluster, options.target, options.port, options.name))
        case "outside":
            become(cluster, [*outside.prefix(cluster), *options.command])
        case "check":
            lifecycle.check(cluster)
        case "down":
            lifecycle.down(cluster)
        case verb:
            INTERNAL[verb](cluster)


def main() -> int:
    try:
        perform(parse())
    except (Failure, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    return 0
