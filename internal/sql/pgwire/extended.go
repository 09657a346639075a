package pgwire

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql/pgcatalog"
	"ottla.dev/ottla/internal/sql/pgvalue"
	"ottla.dev/ottla/internal/sql/syntax"
	"ottla.dev/ottla/internal/sys/intake"
)

// The objects of Describe and Close.
const (
	statementObject = 'S'
	portalObject    = 'P'
)

// extendedQuery handles a message of the extended query protocol.
func (c *conn) extendedQuery(kind byte, body []byte) error {
	switch kind {
	case parseMessage:
		return c.handleParse(body)
	case bindMessage:
		return c.handleBind(body)
	case describeMessage:
		return c.handleDescribe(body)
	case executeMessage:
		return c.handleExecute(body)
	}
	return c.handleClose(body)
}

func (c *conn) handleParse(body []byte) error {
	var msg pgproto3.Parse
	if err := decodeMessage(&msg, body); err != nil {
		return err
	}
	if msg.Name == "" {
		c.closeStatement("")
	}
	weight := syntax.Weight(msg.Query)
	if err := c.reserveToPlan(weight); err != nil {
		return err
	}
	commands, err := syntax.ParseCommands(msg.Query)
	if err != nil {
		return err
	}
	if len(commands) > 1 {
		return sqlstate.Errorf(sqlstate.SyntaxError, "cannot insert multiple commands into a prepared statement")
	}
	s := &statement{size: len(body), weight: weight}
	if len(commands) == 1 {
		s.command = commands[0]
	}
	if err := c.checkNotFailed(s.command); err != nil {
		return err
	}
	declared, err := declaredTypes(msg.ParameterOIDs)
	if err != nil {
		return err
	}
	err = c.interruptible(false, func(ctx context.Context) error { return c.addStatement(ctx, msg.Name, s, declared) })
	if err == nil {
		c.send(&pgproto3.ParseComplete{})
	}
	return err
}

// declaredTypes returns the zero Type for a parameter whose type is left to the server.
func declaredTypes(oids []uint32) ([]value.Type, error) {
	types := make([]value.Type, len(oids))
	for i, oid := range oids {
		if oid == 0 || oid == pgtype.UnknownOID {
			continue
		}
		t, ok := pgcatalog.TypeOfOID(oid)
		if !ok {
			return nil, sqlstate.Errorf(sqlstate.FeatureNotSupported,
				"the type of parameter $%d, with OID %d, is not supported", i+1, oid)
		}
		types[i] = t
	}
	return types, nil
}

func (c *conn) handleBind(body []byte) error {
	// Parameters take no more than this, because pgvalue.CheckGrowth limits their growth.
	if err := c.ticket.Admit(c.ctx, intake.Ratio*int64(len(body))); err != nil {
		return sqlstate.With(sqlstate.OutOfMemory, err)
	}
	var msg pgproto3.Bind
	if err := decodeMessage(&msg, body); err != nil {
		return err
	}
	s, err := c.findStatement(msg.PreparedStatement)
	if err != nil {
		return err
	}
	if err := c.checkNotFailed(s.command); err != nil {
		return err
	}
	p := &portal{statement: s, columns: c.columnsOf(s), size: len(body) + s.size}
	p.params, err = decodeParams(s, msg.Parameters, msg.ParameterFormatCodes, c.settings.zone())
	if err != nil {
		return err
	}
	if len(p.columns) > 0 { // as in PostgreSQL, the formats of a command without rows are ignored
		if err := checkFormats(msg.ResultFormatCodes, len(p.columns), "result columns"); err != nil {
			return err
		}
		p.formats = msg.ResultFormatCodes
	}
	if msg.DestinationPortal == "" {
		c.closePortal("")
	}
	if err := c.addPortal(msg.DestinationPortal, p); err != nil {
		return err
	}
	c.send(&pgproto3.BindComplete{})
	return nil
}

func decodeParams(s *statement, data [][]byte, f formats, zone value.SessionZone) ([]value.Value, error) {
	if len(data) != len(s.params) {
		return nil, protocolError("bind message supplies %d parameters, but the prepared statement requires %d",
			len(data), len(s.params))
	}
	if err := checkFormats(f, len(data), "parameters"); err != nil {
		return nil, err
	}
	params := make([]value.Value, len(data))
	var sent, decoded int
	for i, param := range data {
		if param == nil {
			continue
		}
		t := s.params[i]
		t.Zone = zone
		v, err := pgvalue.Decode(param, t, f.of(i))
		if err != nil {
			return nil, fmt.Errorf("parameter $%d: %w", i+1, err)
		}
		params[i] = v
		sent += len(param)
		decoded += len(v.S)
		if err := pgvalue.CheckGrowth(sent, decoded); err != nil {
			return nil, err
		}
	}
	return params, nil
}

func checkFormats(f formats, count int, what string) error {
	if len(f) > 1 && len(f) != count {
		return protocolError("bind message has %d formats for %d %s", len(f), count, what)
	}
	for _, format := range f {
		if format != pgvalue.Text && format != pgvalue.Binary {
			return sqlstate.Errorf(sqlstate.InvalidParameterValue, "unsupported format code: %d", format)
		}
	}
	return nil
}

func (c *conn) handleDescribe(body []byte) error {
	var msg pgproto3.Describe
	if err := decodeMessage(&msg, body); err != nil {
		return err
	}
	switch msg.ObjectType {
	case statementObject:
		s, err := c.findStatement(msg.Name)
		if err != nil {
			return err
		}
		oids := make([]uint32, len(s.params))
		for i, t := range s.params {
			oids[i] = t.OID
		}
		c.send(&pgproto3.ParameterDescription{ParameterOIDs: oids})
		c.describeRows(c.columnsOf(s), nil)
	case portalObject:
		p, err := c.findPortal(msg.Name)
		if err != nil {
			return err
		}
		c.describeRows(p.columns, p.formats)
	default:
		return protocolError("invalid DESCRIBE message subtype %d", msg.ObjectType)
	}
	return nil
}

func (c *conn) handleExecute(body []byte) error {
	var msg pgproto3.Execute
	if err := decodeMessage(&msg, body); err != nil {
		return err
	}
	p, err := c.findPortal(msg.Portal)
	if err != nil {
		return err
	}
	limit := int64(int32(msg.MaxRows))
	if limit <= 0 {
		limit = syntax.AllRows
	}
	if err := c.checkNotFailed(p.statement.command); err != nil {
		return err
	}
	err = c.execute(p, limit)
	if err != nil {
		c.closePortal(msg.Portal)
	}
	return err
}

// handleClose succeeds for a name that does not exist, as the protocol requires.
func (c *conn) handleClose(body []byte) error {
	var msg pgproto3.Close
	if err := decodeMessage(&msg, body); err != nil {
		return err
	}
	switch msg.ObjectType {
	case statementObject:
		c.closeStatement(msg.Name)
	case portalObject:
		c.closePortal(msg.Name)
	default:
		return protocolError("invalid CLOSE message subtype %d", msg.ObjectType)
	}
	c.send(&pgproto3.CloseComplete{})
	return nil
}
