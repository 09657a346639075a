package mysql

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
)

// gtidSet is a set of global transaction IDs (GTIDs). The stream adds each complete transaction to it and stores it in
// the offset, so that it can resume on another server, where file positions mean nothing. The type hides the difference
// between MySQL and MariaDB, and an empty set is valid for both.
//
// MySQL lists intervals for each server, such as UUID:1-5. MariaDB's GTID is DOMAIN-SERVER-SEQUENCE, and its "position"
// is just the last GTID of each domain. That is not enough to test membership: without gtid_strict_mode, a write to a
// replica can make 0-1-8 follow 0-2-9. Sequence numbers still rise for each server, so the set also keeps each server's
// last number.
type gtidSet struct {
	intervals mysql.MysqlGTIDSet // MySQL's

	sequences map[origin]int64  // MariaDB: the last sequence number of each server in each domain
	latest    map[uint32]origin // MariaDB: for each domain, the origin of its last transaction
}

// origin is a server in a replication domain of MariaDB.
type origin struct{ domain, server uint32 }

// parseGTIDs parses a set in MySQL's or MariaDB's notation. If the text has several MariaDB GTIDs of one domain, the
// last of them becomes the domain's position.
func parseGTIDs(text string) (*gtidSet, error) {
	set := &gtidSet{intervals: mysql.MysqlGTIDSet{}, sequences: map[origin]int64{}, latest: map[uint32]origin{}}
	if err := set.parse(strings.TrimSpace(text)); err != nil {
		return nil, fmt.Errorf("invalid GTID set %.200q: %w", text, err)
	}
	return set, nil
}

// parse adds the GTIDs in text to the set. Only MySQL's notation contains colons.
func (s *gtidSet) parse(text string) error {
	if strings.Contains(text, ":") {
		return s.intervals.Update(text)
	}
	for _, entry := range strings.FieldsFunc(text, isComma) {
		parts := strings.Split(strings.TrimSpace(entry), "-")
		if len(parts) != 3 {
			return errors.New("a GTID has the form UUID:NUMBERS in MySQL, and DOMAIN-SERVER-SEQUENCE in MariaDB")
		}
		domain, errDomain := strconv.ParseUint(parts[0], 10, 32)
		server, errServer := strconv.ParseUint(parts[1], 10, 32)
		sequence, errSequence := strconv.ParseInt(parts[2], 10, 64)
		if err := cmp.Or(errDomain, errServer, errSequence); err != nil {
			return err
		}
		s.add(gtid{origin: &origin{uint32(domain), uint32(server)}, number: sequence})
	}
	return nil
}

func (s *gtidSet) add(g gtid) {
	if g.origin == nil {
		s.intervals.AddGTIDWithTag(g.source, mysql.NewTag(g.tag), g.number)
		return
	}
	s.sequences[*g.origin] = g.number
	s.latest[g.origin.domain] = *g.origin
}

// Contain reports whether the set has all transactions of another.
func (s *gtidSet) Contain(other *gtidSet) bool {
	for _, o := range other.latest {
		if !s.has(other.last(o)) {
			return false
		}
	}
	return s.intervals.Contain(&other.intervals)
}

// has reports whether the set contains a transaction of MariaDB.
func (s *gtidSet) has(g gtid) bool {
	if sequence, known := s.sequences[*g.origin]; known {
		return g.number <= sequence
	}
	// A set that was parsed from a position alone knows only one server of each domain. For any other server it must
	// assume that the domain's sequence numbers rise.
	latest, known := s.latest[g.origin.domain]
	return known && g.number < s.sequences[latest]
}

// last returns the last transaction of an origin.
func (s *gtidSet) last(o origin) gtid { return gtid{origin: &o, number: s.sequences[o]} }

// String returns the set as the server and Debezium write it. For MariaDB, that is the position.
func (s *gtidSet) String() string {
	if len(s.latest) == 0 {
		return s.intervals.String()
	}
	return s.list(true)
}

// earlier returns the part of a MariaDB set that String omits: the last GTID of each server that did not write the last
// transaction of its domain. The offset stores it in a separate member.
func (s *gtidSet) earlier() string {
	if len(s.sequences) == len(s.latest) {
		return ""
	}
	return s.list(false)
}

// list formats the last GTIDs of MariaDB's origins, sorted. inPosition selects either the GTIDs that make up the
// position, or all other GTIDs.
func (s *gtidSet) list(inPosition bool) string {
	origins := slices.SortedFunc(maps.Keys(s.sequences), func(a, b origin) int {
		return cmp.Or(cmp.Compare(a.domain, b.domain), cmp.Compare(a.server, b.server))
	})
	var texts []string
	for _, o := range origins {
		if isLatest := s.latest[o.domain] == o; isLatest == inPosition {
			texts = append(texts, s.last(o).String())
		}
	}
	return strings.Join(texts, ",")
}

// gtidSet returns the transactions before the offset.
func (o offset) gtidSet() (*gtidSet, error) {
	if o.earlierGTIDs == "" {
		return parseGTIDs(o.gtids)
	}
	// The position comes last, because the last GTID of a domain wins.
	return parseGTIDs(o.earlierGTIDs + "," + o.gtids)
}

func (o *offset) setGTIDs(set *gtidSet) {
	o.gtids = set.String()
	o.earlierGTIDs = set.earlier()
}
