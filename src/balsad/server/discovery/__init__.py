"""Discovery: how the members of a new cluster find each other if their flags do not list them all."""
