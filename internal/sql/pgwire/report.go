package pgwire

import (
	"errors"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgproto3"

	"ottla.dev/ottla/internal/data/sqlstate"
	"ottla.dev/ottla/internal/sql"
	"ottla.dev/ottla/internal/sql/session"
	"ottla.dev/ottla/internal/sql/syntax"
)

const (
	fatalSeverity   = "FATAL"
	errorSeverity   = "ERROR"
	warningSeverity = "WARNING"
	noticeSeverity  = "NOTICE"
)

// fail reports the error of a command, if there is one, and aborts the transaction.
func (c *conn) fail(err error) {
	if err == nil {
		return
	}
	if c.ctx.Err() != nil { // serve reports a shutdown
		return
	}
	response := errorResponse(errorSeverity, err)
	if c.tx.status != idle {
		if c.tx.status != failed {
			c.tx.failure = response.Message
		}
		c.tx.status = failed
	} else {
		definitions := c.writes.Definitions()
		c.endTransaction(false)
		if c.writes.Rollback() != nil {
			response.Detail = strings.TrimSpace(response.Detail + "\n" + session.DefinitionsStay(definitions))
		}
	}
	c.send(response)
	c.flush() // the client may be waiting for a response before it sends Sync
}

// errorResponse puts the first line of an error in the message, and any others in the detail.
func errorResponse(severity string, err error) *pgproto3.ErrorResponse {
	response := &pgproto3.ErrorResponse{
		Severity:            severity,
		SeverityUnlocalized: severity,
		Code:                string(sql.StateOf(err)),
	}
	text := err.Error()
	if located, ok := errors.AsType[*syntax.Error](err); ok { // the client shows the place itself
		text = strings.Replace(text, located.Error(), located.Message, 1)
		response.Position = int32(utf8.RuneCountInString(located.Source[:located.Start])) + 1
	}
	if errors.Is(err, errResultChanged) {
		response.Routine = "RevalidateCachedQuery" // by which pgJDBC and asyncpg know to prepare the statement again
	}
	response.Message, response.Detail, _ = strings.Cut(cleanText(text), "\n")
	return response
}

// cleanText makes text fit for a field of a message, which ends at the first NUL.
func cleanText(text string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(text, "\uFFFD"), "\x00", "\uFFFD")
}

func (c *conn) warn(code sqlstate.Code, text string) {
	if level, _ := c.settings.get(clientMinMessages); level != "error" {
		c.sendNotice(warningSeverity, code, text)
	}
}

// warnOfQuery passes on a warning of the engine, such as one of records that it could not read.
func (c *conn) warnOfQuery(text string) { c.warn(sqlstate.Warning, text) }

func (c *conn) notify(text string) {
	if level, _ := c.settings.get(clientMinMessages); level != "error" && level != "warning" {
		c.sendNotice(noticeSeverity, sqlstate.SuccessfulCompletion, text)
	}
}

func (c *conn) sendNotice(severity string, code sqlstate.Code, text string) {
	c.send(&pgproto3.NoticeResponse{
		Severity:            severity,
		SeverityUnlocalized: severity,
		Code:                string(code),
		Message:             cleanText(text),
	})
}
