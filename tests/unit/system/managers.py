"""A stand-in for `launchctl` and `schtasks`: `python managers.py FOLDER ARGUMENTS`. It keeps its state in FOLDER."""

# ruff: noqa: PLC0415

import os
import sys


def install(folder, monkeypatch):
    """Put both programs into a folder for PATH."""
    folder.mkdir()
    (folder / "launchctl").write_text(f'#!/bin/sh\nexec "{sys.executable}" -IS "{__file__}" "{folder}" "$@"\n')
    (folder / "launchctl").chmod(0o700)
    (folder / "schtasks.cmd").write_text('@"%MANAGER_PYTHON%" -IS "%MANAGER%" "%~dp0." %*\n')
    monkeypatch.setenv("MANAGER_PYTHON", sys._base_executable)  # the code page of cmd may lack letters of these paths
    monkeypatch.setenv("MANAGER", __file__)


def read(name):
    with open(name, "rb") as file:
        return file.read()


def write(name, content):
    with open(name, "wb") as file:
        file.write(content)


def launchctl(verb, target, path=""):
    is_loaded = os.path.exists("job")
    if os.path.exists("refuses") and verb == "bootstrap":
        sys.exit("Bootstrap failed: 125: Domain does not support specified action")
    if verb == "bootstrap":
        if is_loaded:
            sys.exit("Bootstrap failed: 5: Input/output error")
        write("job", read(path))
    elif target.count("/") == 1:
        sys.exit(os.path.exists("no desktop"))
    elif not is_loaded:
        sys.exit("Could not find service")
    elif verb == "kickstart":
        kickstart()
    elif verb == "bootout":
        write("leaving", b"")  # it ends later
        if os.path.exists("pid"):
            os.kill(int(read("pid")), 15)
    elif os.path.exists("pid"):
        print(f"\tpid = {int(read('pid'))}")
    elif os.path.exists("leaving"):
        os.remove("leaving")
        os.remove("job")


def kickstart():
    """A process stays behind, which removes `pid` at the end of the job."""
    import plistlib
    import subprocess

    job = plistlib.loads(read("job"))
    reading, writing = os.pipe()
    if os.fork():
        os.read(reading, 1)
        return
    for stream in (0, 1, 2):
        os.dup2(os.open(os.devnull, os.O_RDWR), stream)
    with open(job["StandardErrorPath"], "ab") as log:
        environment = {"PYTHONPATH": os.environ.get("PYTHONPATH", "")} | job["EnvironmentVariables"]
        process = subprocess.Popen(job["ProgramArguments"], cwd=job["WorkingDirectory"], env=environment, stderr=log)
    write("pid", b"%d" % process.pid)
    os.write(writing, b" ")
    process.wait()
    os.remove("pid")


def schtasks(verb, *options):
    import subprocess
    from xml.etree import ElementTree

    if verb == "/Create":
        if os.path.exists("refuses"):
            os.write(2, "FEHLER: Ungültiger Wert".encode("oem"))
            sys.exit(1)
        write("job", read(options[-1]).decode("utf-16").partition("\n")[2].encode())
    elif not os.path.exists("job"):
        sys.exit("FEHLER: Das System kann die angegebene Datei nicht finden.")
    elif verb == "/Run":
        command = " ".join(part.text for part in ElementTree.fromstring(read("job")).find(".//{*}Exec"))
        nowhere = subprocess.DEVNULL
        write("pid", b"%d" % subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere, cwd="\\").pid)
    elif verb == "/End":
        os.kill(int(read("pid")), 15)  # only this process, not its children
    elif verb == "/Delete":
        os.remove("job")


if __name__ == "__main__":
    os.chdir(sys.argv[1])
    if sys.argv[2].startswith("/"):
        schtasks(*sys.argv[2:])
    else:
        launchctl(*sys.argv[2:])
