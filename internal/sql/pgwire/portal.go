package pgwire

import (
	"context"
	"time"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/syntax"
)

// shortestFetch replaces a shorter timeout of FETCH. A stream's goroutine needs a moment to hand over rows that it has.
const shortestFetch = 5 * time.Millisecond

// portal is a statement with its parameters, and the state of its execution. A cursor is a portal too, so a client
// may describe a cursor by a message, or FETCH from a portal.
type portal struct {
	statement *statement
	params    []value.Value
	columns   []column // as the client knows them
	formats   formats
	size      int
	held      int64 // its weight when it got a name

	simple bool // of a Query message, whose columns are sent with the rows
	isLast bool // of the commands of its Query message
	hold   bool // it outlives its transaction

	stream  *stream
	fetched int64 // by this portal, if it is a FETCH
	done    bool
}

func (c *conn) addPortal(name string, p *portal) error {
	if c.portals[name] != nil {
		return sqlstate.Errorf(sqlstate.DuplicateCursor, "cursor %.64q already exists", name)
	}
	p.held = p.weight()
	if err := c.hold(p.size, p.held); err != nil {
		return err
	}
	c.portals[name] = p
	return nil
}

func (c *conn) findPortal(name string) (*portal, error) {
	p := c.portals[name]
	if p == nil {
		return nil, sqlstate.Errorf(sqlstate.InvalidCursorName, "cursor or portal %.64q does not exist", name)
	}
	return p, nil
}

func (c *conn) closePortal(name string) {
	if p := c.portals[name]; p != nil {
		c.stopStream(p)
		delete(c.portals, name)
		c.drop(p.size, p.held)
	}
}

func (c *conn) closePortals(match func(*portal) bool) {
	for name, p := range c.portals {
		if match(p) {
			c.closePortal(name)
		}
	}
}

// declare is the command DECLARE. The cursor reads the records that exist now, whenever they are fetched.
func (c *conn) declare(ctx context.Context, p *portal) error {
	command := p.statement.command
	if !command.Hold && c.tx.status == idle && !c.tx.implicitBlock {
		return sqlstate.Errorf(sqlstate.NoActiveTransaction, "DECLARE CURSOR can only be used in transaction blocks")
	}
	weight := syntax.Weight(command.Inner.Statement.Source)
	cursor := &portal{
		statement: &statement{command: *command.Inner, prepared: p.statement.prepared, weight: weight},
		params:    p.params,
		hold:      command.Hold,
		size:      max(p.size, len(command.Inner.Statement.Source)),
	}
	if err := c.addPortal(command.Name, cursor); err != nil {
		return err
	}
	if err := c.startStream(ctx, cursor); err != nil {
		c.closePortal(command.Name)
		return err
	}
	cursor.columns = cursor.stream.columns
	return nil
}

// fetch is the commands FETCH and MOVE. limit is that of the Execute message, which may suspend the command.
func (c *conn) fetch(ctx context.Context, p *portal, limit int64) (tag string, err error) {
	command := p.statement.command
	d, err := demandOf(command)
	if err != nil {
		return "", err
	}
	cursor, err := c.openCursor(ctx, command.Name)
	if err != nil {
		return "", err
	}
	w := &rowWriter{conn: c, portal: p}
	if command.Kind == syntax.FetchCommand {
		w, err = c.beginRows(p, cursor.columns)
		if err != nil {
			return "", err
		}
	} else {
		limit = syntax.AllRows
	}
	if d.limit != syntax.AllRows {
		d.limit -= p.fetched
	}
	d.limit = lowerLimit(d.limit, limit)
	atLimit, err := c.pump(ctx, cursor.stream, w, d)
	if err != nil {
		c.closePortal(command.Name) // the client may have dropped rows that were sent
		return "", err
	}
	p.fetched += w.count
	if atLimit && p.fetched != command.Count {
		return suspended, nil
	}
	return rowsTag(command, w.count), nil
}

func demandOf(fetch syntax.Command) (demand, error) {
	d := demand{limit: fetch.Count, untilCaughtUp: fetch.Timeout == ""}
	if fetch.Count == 0 && fetch.Kind == syntax.FetchCommand {
		return d, sqlstate.Errorf(sqlstate.FeatureNotSupported, "FETCH 0 is not supported: a cursor only moves forward")
	}
	if fetch.Timeout == "" {
		return d, nil
	}
	interval, _ := value.Cast(value.String(fetch.Timeout), value.Interval)
	millis, ok := interval.FixedMillis()
	if !ok || millis < 0 || millis > maxMillis {
		return d, sqlstate.Errorf(sqlstate.InvalidParameterValue,
			"invalid timeout %.40q: expected an interval such as '1s'", fetch.Timeout)
	}
	d.timeout = time.After(max(time.Duration(millis)*time.Millisecond, shortestFetch))
	return d, nil
}

// openCursor returns a portal that has a stream.
func (c *conn) openCursor(ctx context.Context, name string) (*portal, error) {
	cursor, err := c.findPortal(name)
	if err != nil {
		return nil, err
	}
	kind := cursor.statement.command.Kind
	if kind != syntax.StatementCommand && kind != syntax.SubscribeCommand || len(cursor.columns) == 0 {
		return nil, sqlstate.Errorf(sqlstate.ObjectNotInPrerequisiteState, "portal %.64q is not a query", name)
	}
	switch {
	case cursor.stream != nil:
	case cursor.done:
		cursor.stream = &stream{columns: cursor.columns, ended: true}
	default:
		err = c.startStream(ctx, cursor)
	}
	if err == nil && !sameNames(cursor.columns, cursor.stream.columns) {
		err = errResultChanged
	}
	if err != nil {
		c.closePortal(name)
	}
	return cursor, err
}

// closeCursor is the command CLOSE.
func (c *conn) closeCursor(name string) (tag string, err error) {
	if name == "" {
		c.closePortals(func(*portal) bool { return true })
		return "CLOSE CURSOR ALL", nil
	}
	_, err = c.findPortal(name)
	c.closePortal(name)
	return "CLOSE CURSOR", err
}
