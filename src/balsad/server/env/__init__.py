"""The operating system behind protocols, so that the simulator can replace it."""
