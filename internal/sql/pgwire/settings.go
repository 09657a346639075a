package pgwire

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// These limit an application's own parameters, whose names have a dot.
const (
	maxSettings    = 128
	maxSettingSize = 4 << 10
)

// settingValues are by names in lower case. The maps are never modified, so a copy of the struct is a snapshot.
type settingValues struct {
	session map[string]string
	local   map[string]string // until the transaction ends
}

// settings are the parameters of a connection. The queries of its streams read them concurrently.
type settings struct {
	known    map[string]parameter // by name in lower case; never modified
	defaults map[string]string    // what RESET restores

	mu        sync.Mutex
	current   settingValues
	committed map[string]string // the session's values when the transaction began
	isolation string            // of this transaction, from its first query on; otherwise ""
	modified  bool              // in this transaction
	reported  map[string]string
	unsent    bool              // reported may be out of date
	loaded    value.SessionZone // the last result of zone, because loading one reads a file
}

func newSettings(user string) *settings {
	s := &settings{known: map[string]parameter{}, defaults: map[string]string{}, reported: map[string]string{}}
	for _, p := range parameters() {
		name := strings.ToLower(p.name)
		s.known[name] = p
		if p.inherits == "" {
			s.defaults[name] = p.initial
		}
	}
	s.defaults[sessionAuthorization] = user
	s.replace(settingValues{session: s.defaults})
	return s
}

func (s *settings) keepAsDefaults() { s.defaults = s.snapshot().session }

func (s *settings) snapshot() settingValues {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current
}

func (s *settings) restore(values settingValues) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replace(values)
}

// replace requires the lock.
func (s *settings) replace(values settingValues) {
	s.current = values
	s.modified = true
	s.unsent = true
}

func (s *settings) endTransaction(commit bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isolation = ""
	if !s.modified {
		return
	}
	if commit {
		s.committed = s.current.session
	}
	s.replace(settingValues{session: s.committed})
	s.modified = false
}

// fixIsolation returns the isolation level, which then cannot change until the transaction ends.
func (s *settings) fixIsolation() string {
	level, _ := s.get(transactionIsolation)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isolation = level
	return level
}

func (s *settings) fixedIsolation() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isolation
}

func (s *settings) get(name string) (string, bool) {
	name = strings.ToLower(name)
	if name == transactionIsolation && s.fixedIsolation() != "" {
		return s.fixedIsolation(), true
	}
	values := s.snapshot()
	if text, ok := values.local[name]; ok {
		return text, true
	}
	if text, ok := values.session[name]; ok {
		return text, true
	}
	if inherited := s.known[name].inherits; inherited != "" {
		return s.get(inherited)
	}
	return "", false
}

func (s *settings) isOn(name string) bool {
	text, _ := s.get(name)
	return text == on
}

func (s *settings) duration(name string) time.Duration {
	text, _ := s.get(name)
	d, _ := time.ParseDuration(text) // checkDuration has written it
	return d
}

func (s *settings) zone() value.SessionZone {
	name, _ := s.get(timeZone)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loaded.Name() != name {
		s.loaded, _ = value.ParseSessionZone(name) // checkTimeZone has written it
	}
	return s.loaded
}

func unknownParameter(name string) error {
	return sqlstate.Errorf(sqlstate.UndefinedObject, "unrecognized configuration parameter %.64q", name)
}

// changeable returns a parameter that a client may set.
func (s *settings) changeable(name string) (parameter, error) {
	p, known := s.known[name]
	switch {
	case !known && strings.Contains(name, ".") && !strings.HasPrefix(name, "ottla."):
		return parameter{name: name, check: anyValue}, nil
	case !known:
		return p, unknownParameter(name)
	case p.check == nil:
		return p, sqlstate.Errorf(sqlstate.CannotChangeParameter, "parameter %q cannot be changed", p.name)
	}
	return p, nil
}

func (s *settings) set(name, text string, local bool) error {
	name = strings.ToLower(name)
	p, err := s.changeable(name)
	if err != nil {
		return err
	}
	checked, err := p.check(text)
	if err != nil {
		return fmt.Errorf("cannot set %s to %.64q: %w", p.name, text, err)
	}
	if name == sessionAuthorization {
		return nil
	}
	return s.store(name, checked, local || p.inherits != "")
}

func (s *settings) store(name, text string, local bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name == transactionIsolation && s.isolation != "" && text != s.isolation {
		return sqlstate.Errorf(sqlstate.ActiveTransaction,
			"SET TRANSACTION ISOLATION LEVEL must be called before any query")
	}
	values := settingValues{session: s.current.session, local: map[string]string{}}
	maps.Copy(values.local, s.current.local)
	target := values.local
	if !local {
		delete(values.local, name)
		values.session = maps.Clone(values.session)
		target = values.session
	}
	target[strings.Clone(name)] = strings.Clone(text) // they would keep the whole query
	if len(name)+len(text) > maxSettingSize || len(target) > maxSettings {
		return sqlstate.Errorf(sqlstate.ProgramLimitExceeded,
			"a connection may have %d parameters of %d bytes each", maxSettings, maxSettingSize)
	}
	s.replace(values)
	return nil
}

// reset restores the default of a parameter or, without a name, of all.
func (s *settings) reset(name string, local bool) error {
	if name == "" {
		s.restore(settingValues{session: s.defaults})
		return nil
	}
	p, err := s.changeable(name)
	if err != nil {
		return err
	}
	if p.inherits != "" {
		inherited, _ := s.get(p.inherits)
		return s.store(name, inherited, true)
	}
	return s.store(name, s.defaults[name], local)
}

// takeUnsent reports whether a value may have changed since the last call.
func (s *settings) takeUnsent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	unsent := s.unsent
	s.unsent = false
	return unsent
}

// reportSettings sends the reported parameters whose values the client does not have.
func (c *conn) reportSettings() {
	if !c.settings.takeUnsent() {
		return
	}
	for _, p := range parameters() {
		text, _ := c.settings.get(p.name)
		last, sent := c.settings.reported[p.name]
		if p.reported && (!sent || text != last) {
			c.settings.reported[p.name] = text
			c.send(&pgproto3.ParameterStatus{Name: p.name, Value: cleanText(text)})
		}
	}
}

// set is the command SET.
func (c *conn) set(command syntax.Command) (err error) {
	for _, s := range command.Settings {
		if s.Default {
			err = c.settings.reset(s.Name, command.Local)
		} else {
			err = c.settings.set(s.Name, s.Value, command.Local)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// settingColumns returns the columns of SHOW.
func settingColumns(name string) []column {
	if name == "" {
		return []column{textColumn("name"), textColumn("setting"), textColumn("description")}
	}
	for _, p := range parameters() {
		if strings.EqualFold(p.name, name) {
			name = p.name
		}
	}
	return []column{textColumn(name)}
}

// show is the command SHOW. Its rows go through a stream that has ended, so that a row limit applies.
func (c *conn) show(ctx context.Context, p *portal, limit int64) (tag string, err error) {
	if p.stream == nil {
		name := p.statement.command.Name
		rows, err := c.settingRows(name)
		if err != nil {
			return "", err
		}
		p.stream = &stream{columns: settingColumns(name), pending: rows, ended: true}
	}
	return c.runStream(ctx, p, limit)
}

func (c *conn) settingRows(name string) (rows []value.Row, _ error) {
	if name != "" {
		text, ok := c.settings.get(name)
		if !ok {
			return nil, fmt.Errorf("%w\n%s", unknownParameter(name), "SHOW TABLES lists the topics, tables and views.")
		}
		return []value.Row{{value.String(text)}}, nil
	}
	for _, p := range parameters() {
		text, _ := c.settings.get(p.name)
		rows = append(rows, value.Row{value.String(p.name), value.String(text), {}})
	}
	return rows, nil
}
