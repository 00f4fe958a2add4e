"""Web pages of `balsadm ui` and of members: health, keys now and earlier, changes, backups, findings.

    site.py         request handling: authentication, routing and error pages
    access.py       host names, origins, the one-time token, cookies
    shared_login.py logins from other machines, and their check before each page
    visitor.py      a client with the visitor's permissions, and the state of their session
    visit.py        the context of a page, and `DataSource`: data that only `balsadm` has
    data_source.py  that data: findings, backups, stored changes, and earlier states (past_states.py)
    markup.py       HTML as a value: text is escaped, and markup cannot be created otherwise
    layout.py       the frame around every page; tables, cards, findings
    samples.py      the last hour of the member that serves the pages
    NAME.py         a page: `async def page(visit) -> Page`
    files/          one style sheet, one script that refreshes a page, one icon

Pages work without the script. The URL holds their whole state: tree level, time and format.
"""
