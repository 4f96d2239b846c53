"""The real node, on which transfers meet a bad disk: writing `NAME` hangs while a file `NAME.hangs` lies beside it, and raises
while there is a `NAME.raises`."""

import time

from majula.runner.__main__ import main
from majula.transfer import writing
from majula.transfer.folders import status_of
from majula.transfer.partial import PartialFile


class FileOnBadDisk(PartialFile):
    def append(self, piece):
        while status_of(self._folder, self.name + b".hangs"):
            time.sleep(0.05)
        if status_of(self._folder, self.name + b".raises"):
            raise RuntimeError("the test wants it")
        super().append(piece)


if __name__ == "__main__":
    writing.PartialFile = FileOnBadDisk
    main()
