package database

import "context"

// Texts returns the result of a small query as text. Null is the empty string.
func (c *Conn) Texts(ctx context.Context, sql string, args ...any) ([][]string, error) {
	return texts(ctx, c, sql, args...)
}

// RemoveTimeout lets the connection's statements take any time, as the build of an index may. TCP keep-alive still
// detects a lost server.
func (c *Conn) RemoveTimeout() { c.socket().untimed.Store(true) }
