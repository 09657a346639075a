package mysql

import "fmt"

// locate checks that the task can resume on this server, which may be a promoted replica. The server must still have
// the binary log after the position, and must have executed every transaction that the task has emitted. Otherwise
// locate returns a description of the gap, and task.start fails or takes a new snapshot.
//
// A partly emitted transaction needs a second check. Say the task has emitted half of transaction 6 when the primary
// fails, and the new primary has only 1 to 5. The offset's GTID set is also 1 to 5, because it lists only complete
// transactions. The sets agree, yet the topics contain rows that the database has lost.
func (t *task) locate() (gap string, err error) {
	gap, err = t.conn.locate(&t.position, t.byGTID(), t.variables, t.sources)
	if gap != "" || err != nil || !t.byGTID() || t.position.open == "" {
		return gap, err
	}

	// Check again with the open transaction added. Use a copy of the position, because the stream must still request
	// that transaction from the server.
	after := t.position
	emitted, err := after.gtidSet()
	if err != nil {
		return "", err
	}
	if err := emitted.parse(after.open); err != nil {
		return "", fmt.Errorf("invalid ottla_open_gtid in the offset: %w", err)
	}
	after.setGTIDs(emitted)
	return t.conn.locate(&after, true, t.variables, t.sources)
}
