"""Takes members from their stored settings to the wanted ones, and restarts them."""
