"""Does what systemd does with a unit of Type=notify: service.py UNIT COMMAND...

It starts the service, runs the command as soon as that is ready, and stops the service.
"""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

lines = Path(sys.argv[1]).read_text().splitlines()
pairs = [line.split("=", 1) for line in lines if "=" in line and not line.startswith("#")]
unit = dict(pairs)
assert unit["Type"] == "notify"
variables = [word for name, value in pairs if name == "Environment" for word in value.split()]
file = Path(unit["EnvironmentFile"].lstrip("-"))
if file.exists():
    variables += file.read_text().splitlines()
environment = dict(variable.split("=", 1) for variable in variables)
environment["NOTIFY_SOCKET"] = os.path.abspath(f"notify.{os.getpid()}")


def command(setting: str) -> list[str]:
    return [
        part
        for word in unit[setting].split()
        for part in (environment.get(word[1:], "") if word[0] == "$" else word).split()
    ]


manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.bind(environment["NOTIFY_SOCKET"])
manager.settimeout(180)
service = subprocess.Popen(command("ExecStart"), env=environment)
try:
    while (message := manager.recv(4096).decode()) != "READY=1":
        print(message, flush=True)
    print(message, flush=True)
    subprocess.run(sys.argv[2:], check=True)
    environment["MAINPID"] = str(service.pid)
    subprocess.run(command("ExecReload"), check=True)
finally:
    service.send_signal(signal.Signals[unit["KillSignal"]])
assert service.wait(180) == 0
