"""The figures of the steps, and their tables. In each ratio to a peer, Meridian is better above 1."""
