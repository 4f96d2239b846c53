"""`python -m majula.runner.tokens`: the released name of the program in `majula.admin.tokens`."""

from majula.admin.tokens import main

if __name__ == "__main__":
    main()
