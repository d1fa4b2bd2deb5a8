"""Stands in for a kubelet: kubelet.py OBJECT ROOT

Reads the pod template of an object from the API server, and fills its volumes below ROOT. Writes
ROOT/command and ROOT/preStop as scripts, and "port/path" to a file for each probe.
"""

import base64
import json
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path


def get(name: str) -> dict:
    return json.loads(subprocess.check_output(["kubectl", "get", "-o", "json", name]))


def files(volume: dict) -> dict[str, bytes]:
    if "secret" in volume:
        data = get("secret/" + volume["secret"]["secretName"])["data"]
        return {name: base64.b64decode(text) for name, text in data.items()}
    if "configMap" in volume:
        data = get("configmap/" + volume["configMap"]["name"]).get("data", {})
        return {name: text.encode() for name, text in data.items()}
    return {}


def project(folder: Path, contents: dict[str, bytes]) -> None:
    """Replaces all files at once, by a new target for the link `..data`."""
    version = Path(tempfile.mkdtemp(prefix="..", dir=folder))
    version.chmod(0o755)
    for name, content in contents.items():
        (version / name).write_bytes(content)
        (version / name).chmod(0o440)
        if not (folder / name).is_symlink():
            (folder / name).symlink_to(f"..data/{name}")
    (folder / "..next").symlink_to(version.name)
    (folder / "..next").replace(folder / "..data")


def expanded(text: str) -> str:
    def value(found: re.Match) -> str:
        return environment.get(found[1], found[0]) if found[1] else "$"

    return re.sub(r"\$\$|\$\((\w+)\)", value, text)


pod, root = get(sys.argv[1])["spec"]["template"]["spec"], Path(sys.argv[2])
(container,) = pod["containers"]
volumes = {volume["name"]: volume for volume in pod["volumes"]}
for mount in container["volumeMounts"]:
    folder = root / mount["mountPath"].lstrip("/")
    folder.mkdir(parents=True, exist_ok=True)
    if content := files(volumes.get(mount["name"], {})):
        assert "subPath" not in mount, "a kubelet never updates such a mount"
        project(folder, content)

environment: dict[str, str] = {}
for source in container.get("envFrom", []):
    environment |= get("configmap/" + source["configMapRef"]["name"])["data"]
mounted = tuple(mount["mountPath"] for mount in container["volumeMounts"])
for variable in container["env"]:
    # The only field that the chart asks for is the node, and each machine stands for one.
    text = expanded(variable["value"]) if "value" in variable else root.parent.name
    environment[variable["name"]] = f"{root}{text}" if text.startswith(mounted) else text

scripts = {name: hook["exec"]["command"] for name, hook in container.get("lifecycle", {}).items()}
scripts["command"] = [expanded(word) for word in container["command"]]
for name, words in scripts.items():
    variables = [f"{variable}={text}" for variable, text in environment.items()]
    (root / name).write_text(shlex.join(["exec", "env", *variables, *words]))

ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
for probe in container.keys() & {"readinessProbe", "livenessProbe"}:
    request = container[probe]["httpGet"]
    (root / probe).write_text(f"{ports[request['port']]}{request['path']}")
