package group

import (
	"strconv"
	"strings"
	"time"

	"ottla.dev/ottla/internal/coord"
)

// A timer key consists of a kind, the length of the group ID, the group ID and an optional member
// ID. The length is needed because both IDs may contain any bytes.
const expiryTimer = "expiry"

func sessionTimer(group, member string) string { return timerKey(SessionTimer, group, member) }
func pendingTimer(group, member string) string { return timerKey("pending", group, member) }
func joinTimer(group string) string            { return timerKey("join", group, "") }
func syncTimer(group string) string            { return timerKey("sync", group, "") }

// Timers of consumer groups: a member's deadlines to revoke partitions, to rejoin and to sync, and
// the next slice of a regular expression lookup.
func revokeTimer(group, member string) string { return timerKey("revoke", group, member) }
func rejoinTimer(group, member string) string { return timerKey("rejoin", group, member) }
func resyncTimer(group, member string) string { return timerKey("resync", group, member) }
func lookupTimer(group string) string         { return timerKey("lookup", group, "") }

// deadline tracks when a member's session expires. A heartbeat moves the deadline but not the
// timer. The timer therefore fires early and is rearmed for the remaining time, once per session
// timeout instead of once per heartbeat. This is soft state. The zero value means that the member's
// timer, if any, is set for the actual expiry.
type deadline struct {
	ends  time.Time
	fires time.Time // when the timer fires, never after ends; zero if unknown
}

// renewSession restarts a member's session timeout.
func (op *operation) renewSession(id string, l *deadline, timeout time.Duration) {
	op.renew(op.g.id, id, l, timeout)
}

func (op *operation) renew(group, id string, l *deadline, timeout time.Duration) {
	l.ends = op.Now.Add(timeout)
	if l.fires.IsZero() || l.ends.Before(l.fires) {
		l.fires = l.ends
		op.timer(sessionTimer(group, id), timeout)
	}
}

// sessionExpired is called when a member's session timer fires. It reports whether the session has
// expired, and rearms the timer if not.
func (op *operation) sessionExpired(id string, l *deadline) bool { return op.lapsed(op.g.id, id, l) }

func (op *operation) lapsed(group, id string, l *deadline) bool {
	if !l.ends.After(op.Now) {
		l.fires = time.Time{} // if the member is kept anyway, it needs a new timer
		return true
	}
	l.fires = l.ends
	op.Timers = append(op.Timers, coord.Timer{Key: sessionTimer(group, id), At: l.ends})
	return false
}

func timerKey(kind, group, member string) string {
	return kind + " " + strconv.Itoa(len(group)) + " " + group + member
}

func splitTimer(key string) (kind, group, member string) {
	kind, rest, _ := strings.Cut(key, " ")
	size, ids, _ := strings.Cut(rest, " ")
	n, _ := strconv.Atoi(size)
	return kind, ids[:n], ids[n:]
}
