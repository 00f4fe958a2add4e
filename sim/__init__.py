"""Simulator: whole clusters on simulated time, disks and networks. `python -m sim --seed N` runs one.

- Clients write the same few keys concurrently, with and without transactions. They hold leases, watch (slowly, from old
  revisions, with progress notifications), compact, defragment and transfer leadership. In two of five clusters they
  authenticate as users whose permissions change.
- Members and learners are added, promoted, removed, replaced and moved to other URLs. Half of the seeds use memory
  budgets of a few kilobytes.
- Processes are killed, stopped, paused and restarted. A paused leader receives reads after a new one is elected.
- Power fails, also between two disk operations, and some or all unsynced data is lost.
- Disks are slow, stalled, full or broken, or perform short writes. Clocks drift.
- Links fail in one or both directions, and lose, delay, duplicate and reorder messages. Leaders fail as in figure 8 of
  the Raft paper.
"""
