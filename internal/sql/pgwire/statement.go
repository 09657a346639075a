package pgwire

import (
	"context"
	"fmt"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
)

// statement is a parsed command. It does not change once it has a name.
type statement struct {
	command syntax.Command
	params  []pgvalue.Type
	// prepared is the SQL statement that the command holds. It is nil if there is none, and in a simple query.
	prepared *session.Prepared
	columns  []column // of prepared
	size     int      // of its message
	weight   int64    // of its parsed form
}

// query returns the part of a command that the engine runs, which is nil if there is none.
func (s *statement) query() *syntax.Command {
	switch s.command.Kind {
	case syntax.StatementCommand, syntax.SubscribeCommand:
		return &s.command
	case syntax.CopyCommand, syntax.DeclareCommand:
		return s.command.Inner
	}
	return nil
}

func (s *statement) isSubscription() bool {
	query := s.query()
	return query != nil && query.Kind == syntax.SubscribeCommand
}

// addStatement finds the types of a statement's parameters and columns, and gives it a name.
func (c *conn) addStatement(ctx context.Context, name string, s *statement, declared []value.Type) error {
	if c.statements[name] != nil {
		return sqlstate.Errorf(sqlstate.DuplicatePreparedStatement, "prepared statement %.64q already exists", name)
	}
	var inferred []value.Type
	if query := s.query(); query != nil {
		o := c.options(query)
		o.ParamTypes = declared
		prepare := c.session.Prepare
		if session.ChangesRows(query.Statement, o) {
			prepare = c.writes.Prepare
		}
		prepared, err := prepare(ctx, query.Statement, o)
		if err != nil {
			return err
		}
		s.prepared = prepared
		s.columns, err = resultColumns(query, prepared.Columns)
		if err != nil {
			return err
		}
		inferred = prepared.Params
	}
	s.params = paramTypes(declared, inferred)
	if err := c.hold(s.size, s.weight); err != nil {
		return err
	}
	c.statements[name] = s
	return nil
}

// paramTypes keeps the types that the client has declared, because it encodes the values by them.
func paramTypes(declared, inferred []value.Type) []pgvalue.Type {
	types := make([]pgvalue.Type, max(len(declared), len(inferred)))
	for i := range types {
		t := value.TypeText()
		if i < len(declared) && declared[i].Known() {
			t = declared[i]
		} else if i < len(inferred) && inferred[i].Known() {
			t = inferred[i]
		}
		types[i] = pgvalue.TypeOf(t)
	}
	return types
}

func (c *conn) findStatement(name string) (*statement, error) {
	s := c.statements[name]
	if s == nil {
		return nil, sqlstate.Errorf(sqlstate.InvalidStatementName, "prepared statement %.64q does not exist", name)
	}
	return s, nil
}

func (c *conn) closeStatement(name string) {
	if s := c.statements[name]; s != nil {
		delete(c.statements, name)
		c.drop(s.size, s.weight)
	}
}

// closeNamedStatements leaves the unnamed statement, as DEALLOCATE ALL does.
func (c *conn) closeNamedStatements() {
	for name := range c.statements {
		if name != "" {
			c.closeStatement(name)
		}
	}
}

// columnsOf returns the columns of a command's result, or nil if it has no rows.
func (c *conn) columnsOf(s *statement) []column {
	name := s.command.Name
	switch s.command.Kind {
	case syntax.StatementCommand, syntax.SubscribeCommand:
		return s.columns
	case syntax.ShowCommand:
		return settingColumns(name)
	case syntax.FetchCommand:
		if cursor := c.portals[name]; cursor != nil {
			return cursor.columns
		}
	case syntax.ExecuteCommand:
		if target := c.statements[name]; target != nil && target.command.Kind != syntax.ExecuteCommand {
			return c.columnsOf(target)
		}
	}
	return nil
}

// prepare is the command PREPARE.
func (c *conn) prepare(ctx context.Context, command syntax.Command) error {
	declared := make([]value.Type, len(command.Types))
	for i, t := range command.Types {
		parsed, err := value.ParseType(t.Text)
		if err != nil {
			return err
		}
		if t.Array {
			parsed = value.ArrayOf(parsed)
		}
		declared[i] = parsed
	}
	source := command.Inner.Statement.Source
	s := &statement{command: *command.Inner, size: len(source), weight: syntax.Weight(source)}
	return c.addStatement(ctx, command.Name, s, declared)
}

func (c *conn) deallocate(name string) (tag string, err error) {
	if name == "" {
		c.closeNamedStatements()
		return "DEALLOCATE ALL", nil
	}
	_, err = c.findStatement(name)
	c.closeStatement(name)
	return "DEALLOCATE", err
}

// resolveExecute turns the portal of the command EXECUTE into one of the statement that it names.
func (c *conn) resolveExecute(ctx context.Context, p *portal) error {
	command := p.statement.command
	target, err := c.findStatement(command.Name)
	if err != nil {
		return err
	}
	if target.command.Kind == syntax.ExecuteCommand {
		return sqlstate.Errorf(sqlstate.FeatureNotSupported, "EXECUTE of a statement that is EXECUTE is not supported")
	}
	var arguments lastRow
	if command.Statement.Query != nil {
		open := func(columns []sql.Column, _ bool) (sql.Output, error) {
			arguments.columns = columns
			return &arguments, nil
		}
		if _, err := c.writes.Run(ctx, command.Statement, c.options(&command), open); err != nil {
			return err
		}
	}
	if len(arguments.row) != len(target.params) {
		return sqlstate.Errorf(sqlstate.SyntaxError,
			"wrong number of parameters for prepared statement %.64q: expected %d, but got %d",
			command.Name, len(target.params), len(arguments.row))
	}
	for i, v := range arguments.row {
		t := target.params[i]
		t.Zone = c.settings.zone()
		arguments.row[i], err = assignParam(v, arguments.columns[i].Type, t)
		if err != nil {
			return fmt.Errorf("parameter $%d: %w", i+1, err)
		}
	}
	p.statement = target
	p.params = arguments.row
	return nil
}

func assignParam(v value.Value, from value.Type, t pgvalue.Type) (value.Value, error) {
	switch v.Kind {
	case value.Null:
		return v, nil
	case value.Text:
		return pgvalue.Parse(v.S, t)
	}
	return value.CastInZone(v, from, t.Unsized(), t.Zone.Location())
}

// lastRow is an output that keeps the last row.
type lastRow struct {
	columns []sql.Column
	row     value.Row
}

func (*lastRow) Flush() error { return nil }

func (l *lastRow) Write(changes []sql.Change) error {
	for _, change := range changes {
		l.row = appendClones(nil, change.Value)
	}
	return nil
}
