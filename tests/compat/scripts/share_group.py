"""Java members of a share group, under a steady load.

share_group.py BOOTSTRAP TOPIC GROUP JAVA...

JAVA is the command that runs Members.java. The script prints "going" when each member has received records,
and then answers each request of the test with the same word and the number of records written:

more    waits until records that are written from now on have been processed
drain   stops the producer, and waits until all records have been processed
enough  checks that no record was delivered after a confirmed acknowledgement
"""

import sys

from members import JavaMembers, Source, events, numbers
from talk import check, say, told, until

BOOTSTRAP, TOPIC, GROUP, *JAVA = sys.argv[1:]
MEMBERS = {"java-1", "java-2", "java-3", "java-4"}
MORE_RECORDS = 100
# Only the acknowledgements that are in flight during a move or a kill may fail.
MIN_CONFIRMED_SHARE = 0.8


def check_deliveries(written: int) -> None:
    confirmed_at = {event.number: event.time for event in sorted(events["confirmed"], reverse=True)}
    deliveries = events["processed"] + events["released"]
    late = [event for event in deliveries if event.time > confirmed_at.get(event.number, event.time)]
    check(not late, len(late), "deliveries follow a confirmed acknowledgement:", late[:10])
    check(len(confirmed_at) >= written * MIN_CONFIRMED_SHARE, len(confirmed_at), "of", written, "confirmed")
    check(numbers("processed") == set(range(written)), "a record was processed that was not written")
    check(events["released"], "no record was released")


def main() -> None:
    source = Source(BOOTSTRAP, TOPIC)
    java = JavaMembers([*JAVA, BOOTSTRAP, TOPIC, GROUP, "share", *sorted(MEMBERS)])
    until(
        lambda: {event.member for event in events["processed"].copy()} == MEMBERS, "records for each member"
    )
    say("going")
    while (request := told()) != "enough":
        if request == "drain":
            source.stop()
        java.until_processed(source.sent + (MORE_RECORDS if request == "more" else 0))
        say(request, source.sent)
    java.stop()
    check_deliveries(source.sent)
    say("enough", source.sent, "records,", len(events["processed"]) - source.sent, "processed again")


main()
