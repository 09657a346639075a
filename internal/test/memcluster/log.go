package memcluster

import (
	"fmt"
	"log/slog"
	"strings"
)

type logLine struct {
	node *Node
	text string
}

// logWriter keeps the log of a node in its cluster. A slog handler writes each line with one call.
type logWriter struct{ node *Node }

func (w logWriter) Write(line []byte) (int, error) {
	c := w.node.Cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lines = append(c.lines, logLine{w.node, strings.TrimSpace(string(line))})
	return len(line), nil
}

func (n *Node) logger() *slog.Logger {
	if n.Cluster.Log != nil {
		return slog.New(n.Cluster.Log).With("on", n.ID)
	}
	return slog.New(slog.NewTextHandler(logWriter{n}, nil))
}

// Logged returns the lines that contain text, from the log of all incarnations of the node.
func (n *Node) Logged(text string) (found []string) {
	c := n.Cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, line := range c.lines {
		if line.node == n && strings.Contains(line.text, text) {
			found = append(found, line.text)
		}
	}
	return found
}

func (c *Cluster) printLog() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, line := range c.lines {
		fmt.Fprintf(c.T.Output(), "node %d: %s\n", line.node.ID, line.text)
	}
}
