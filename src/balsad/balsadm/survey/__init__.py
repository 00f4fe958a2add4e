"""The survey: what a cluster's members, hosts and copies show, and the situation that follows. Changes nothing.

cluster_survey.py   the entry point, which reads the following in this order
member_search/      who the members are, and which other servers there are; no other package decides that
api_facts.py        what is known without a visit to a host; inputs.py says how far a survey goes
host_visits/        what each member's host shows; with logs/ and member_files/
links/              where a URL of a member fails: at its name, address, port or certificate, or in the settings
copies/             every copy of the data, and how it relates to the current data
judgement.py        whether a copy has keys that are lost: nothing, possible, proven or unknown
readings/           the result, as plain values
situations.py       the ordered table from that result to the way out; its rules are in table/
write_loss/         for the plans: which writes are lost if a member's data is discarded
"""
