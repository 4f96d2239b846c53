"""Topics, calls and private messages, as programs and commands use them."""
