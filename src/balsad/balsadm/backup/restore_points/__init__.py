"""What can be restored from a catalog, and what must be kept for that.

resolver.py   `latest`, a time, a revision or a name -> an exact point or a refusal
              outcomes.py has these types; by_revision.py, by_time.py and users.py have the rules
ranges.py     the revisions and times that the resolver accepts
recency.py    which of two targets has the newer data
retention.py  which backups and segments expire
"""
