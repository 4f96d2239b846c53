"""The sockets between the processes of actors."""
