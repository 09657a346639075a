package wire

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"
)

// writeCounter is a connection that counts the writes to it.
type writeCounter struct {
	net.Conn
	writes int
}

func (c *writeCounter) Write(p []byte) (int, error) {
	c.writes++
	return c.Conn.Write(p)
}

// Every write is sent completely, regardless of its size and of how TLS splits it into records.
func TestTheRecordsOfAWriteLeaveTogether(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		near, far := net.Pipe()
		defer near.Close()
		_ = far.SetDeadline(time.Now().Add(time.Minute))
		socket := &writeCounter{Conn: near}
		trust := clientTLS(t).Clone()
		trust.MaxVersion = version
		c := &cork{Conn: socket, pool: new(pool)}
		server := tls.Server(c, serverTLS(t))
		client := tls.Client(far, trust)
		for _, size := range []int{
			1, copyChunk, copyChunk, tlsRecord, tlsRecord + 1, 3*tlsRecord + 1, 1, copyChunk - 1, copyChunk,
		} {
			sent := make([]byte, size)
			got := make([]byte, size)
			wrote := make(chan error, 1)
			_, _ = rand.Read(sent)
			socket.writes = 0
			go func() {
				c.expect(size)
				_, err := server.Write(sent)
				wrote <- err
			}()
			if _, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, sent) {
				t.Fatalf("%s: %d bytes did not arrive as they were sent: %v", tls.VersionName(version), size, err)
			}
			if err := <-wrote; err != nil || size > tlsRecord && socket.writes > 2 { // a final record of a few bytes may be written separately
				t.Fatalf("%s: %d bytes took %d writes: %v", tls.VersionName(version), size, socket.writes, err)
			}
		}
	}
}
