"""Notice edits of the operator's file, and of the files with the secrets of `tokens` and the keys of issuers.

The config actor polls once a second, which costs one stat() a file. An edit counts when two polls in a row have seen the same
file, because an editor may still be writing at the first.
"""

from __future__ import annotations

from pathlib import Path

from majula.config.files import file_signature, secret_signature


class _Debouncer:
    """Reports a new value once, when it is seen for the second time in a row."""

    def __init__(self, value: object) -> None:
        self._reported = value
        self._latest = value

    def has_changed(self, value: object) -> bool:
        is_stable = value == self._latest
        self._latest = value
        if not is_stable or value == self._reported:
            return False
        self._reported = value
        return True


class FileWatcher:
    """Tells when the configuration must be read again. The file is None if the node runs the built-in configuration."""

    def __init__(self, file: Path | None) -> None:
        self._file = file
        self._file_signature = _Debouncer(file_signature(file))
        # The secrets may have changed since the start of the node, so the first polls report a change.
        self._secret_signatures = _Debouncer({})
        self.active_secrets: tuple[str, ...] = ()
        """The files of secrets that the newest revision names."""
        self.awaited_secrets: tuple[str, ...] = ()
        """The files of secrets that the operator's file names, also if it is refused."""
        self.issuer_files: tuple[str, ...] = ()
        """The files with keys of issuers that the newest revision names."""
        self._issuer_signatures: dict[str, tuple[object, ...]] = {}

    def has_file_changed(self) -> bool:
        """Poll the operator's file."""
        return self._file_signature.has_changed(file_signature(self._file))

    def have_secrets_changed(self) -> bool:
        """Poll the files of secrets. Their permissions count too, because a refused file may only need other ones.

        The deletion of an issuer's file is no change: a reload would end the sessions of its users.
        """
        seen = ((path, secret_signature(path) or self._issuer_signatures.get(path)) for path in self.issuer_files)
        self._issuer_signatures = {path: signature for path, signature in seen if signature}
        paths = {*self.active_secrets, *self.awaited_secrets}
        return self._secret_signatures.has_changed(self._issuer_signatures | {path: secret_signature(path) for path in paths})

    def mark_read(self) -> None:
        """Do not report the file as it is, because the node has written it."""
        self._file_signature = _Debouncer(file_signature(self._file))

    def mark_unread(self) -> None:
        """Let the next polls report the file as it is."""
        self._file_signature = _Debouncer(None)
