package session

import (
	"context"
	"errors"
	"sync/atomic"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/syntax"
)

// Description is what a statement takes and returns.
type Description = sql.Description

// errDescribed ends a statement once its columns are known.
var errDescribed = errors.New("the statement has been described")

// Describe returns the types of a statement's parameters and columns, and changes nothing. It takes the options
// of Run without Params.
func (s *Session) Describe(ctx context.Context, statement syntax.Statement, o sql.Options) (Description, error) {
	c, err := s.begin(o)
	if err != nil {
		return Description{}, err
	}
	defer c.end()
	if statement.Query == nil {
		return c.describeListing(ctx, statement)
	}
	c.isSelect = statement.Kind == syntax.SelectStatement
	d, err := sql.Describe(ctx, statement, c.options)
	if err != nil {
		return Description{}, c.explainUnknownName(ctx, err)
	}
	if statement.Explain {
		return Description{Params: d.Params, Columns: []sql.Column{{Name: planColumn}}}, nil
	}
	if statement.Kind != syntax.SelectStatement {
		return Description{Params: d.Params}, nil
	}
	return d, nil
}

// describeListing describes a statement without a query.
func (c *call) describeListing(ctx context.Context, statement syntax.Statement) (d Description, err error) {
	if !statement.Kind.Lists() {
		return d, nil
	}
	_, err = c.run(ctx, statement, func(columns []sql.Column, _ bool) (sql.Output, error) {
		d.Columns = columns
		return nil, errDescribed
	})
	if errors.Is(err, errDescribed) {
		return d, nil
	}
	return d, err
}

// Prepared is a statement whose parameters have their types. It holds no resources, and is safe for concurrent use.
type Prepared struct {
	Description
	session   *Session
	statement syntax.Statement
	idle      atomic.Pointer[keptPlan] // nil while a run has it
}

// Prepare describes a statement that is to run many times.
func (s *Session) Prepare(ctx context.Context, statement syntax.Statement, o sql.Options) (*Prepared, error) {
	d, err := s.Describe(ctx, statement, o)
	if err != nil {
		return nil, err
	}
	return &Prepared{Description: d, session: s, statement: statement}, nil
}

// Run is Session.Run with values for the parameters. Text is read as a literal of its parameter's type, unless that
// is JSON. The statement sees the tables as they are now, so the columns that open gets can differ from p.Columns.
func (p *Prepared) Run(ctx context.Context, params []value.Value, o sql.Options, open Opener) (Result, error) {
	o.Params = params
	o.ParamTypes = p.Params
	if ChangesRows(p.statement, o) {
		return p.session.Run(ctx, p.statement, o, open)
	}
	c, err := p.session.begin(o)
	if err != nil {
		return Result{}, err
	}
	defer c.end()
	c.reusable = p.idle.Swap(nil)
	result, err := c.run(ctx, p.statement, open)
	p.idle.Store(c.reusable)
	return result, err
}
