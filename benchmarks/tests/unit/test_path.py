"""The benchmark `path` builds a client and a gateway from their inner parts, so it breaks unnoticed when those change."""

import argparse

import msgspec

from benchmarks import path
from majula.api.packages.writer import PackageWriter


def test_every_step_does_its_work_each_time_it_is_timed(monkeypatch, tmp_path):
    translations = []
    render_frames = PackageWriter.render_frames

    def count_translation(self, frames):
        translations.append(frames)
        return render_frames(self, frames)

    def run_once(work, messages, repeats=0):
        """Gives the translations to JSON in place of a time."""
        translations.clear()
        work()
        return len(translations)

    monkeypatch.setattr(PackageWriter, "render_frames", count_translation)
    monkeypatch.setattr(path, "_us", run_once)
    monkeypatch.setattr(path, "_ROUNDS", 1)

    path.run(argparse.Namespace(pin=None, bytes=128, run=64, out=tmp_path / "record.json"))

    record = msgspec.json.decode((tmp_path / "record.json").read_bytes(), type=path.PathRun)
    translating = [(step.where, step.what) for step in record.steps if step.in_run_us]
    assert translating == [("JSON, codec json", "gateway writes packages"), ("JSON, codec msgpack", "gateway writes packages")]
