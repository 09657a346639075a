package sasl

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/xdg-go/scram"

	"ottla.dev/ottla/internal/kafka/config"
)

// Conversation is the client side of an exchange with any mechanism; see Client.Next.
type Conversation interface {
	Next(challenge []byte) (msg []byte, done bool, err error)
}

// Client is the client side of one SASL exchange, which authenticates this node to another.
type Client struct {
	mechanism, user, password string
	conv                      *scram.ClientConversation // nil for PLAIN
	sent                      bool
}

// maxServerIterations is the highest SCRAM iteration count accepted from a server. It is above the
// maximum that Kafka allows for a user.
const maxServerIterations = 1 << 20

// NewClient starts an exchange with PLAIN or SCRAM.
func NewClient(mechanism, user, password string) (*Client, error) {
	c := &Client{mechanism: mechanism, user: user, password: password}
	switch mechanism {
	case config.Plain:
	case config.ScramSHA256, config.ScramSHA512:
		client, err := scram.HashGeneratorFcn(scramHash(mechanism)).NewClientUnprepped(user, password, "")
		if err != nil {
			return nil, err
		}
		c.conv = client.WithMinIterations(MinIterations).NewConversation()
	default:
		return nil, fmt.Errorf("SASL mechanism %s is not supported for authenticating to other nodes", mechanism)
	}
	return c, nil
}

// Next takes the server's message, which is nil on the first call, and returns the next message to
// send. done means that authentication succeeded and there is nothing more to send.
func (c *Client) Next(challenge []byte) (msg []byte, done bool, err error) {
	if c.conv == nil {
		if c.sent {
			return nil, true, nil
		}
		c.sent = true
		return []byte("\x00" + c.user + "\x00" + c.password), false, nil
	}
	if c.sent && !c.conv.Done() {
		if err := checkIterations(string(challenge)); err != nil {
			return nil, false, err
		}
	}
	c.sent = true
	out, err := c.conv.Step(string(challenge))
	switch {
	case err != nil:
		return nil, false, fmt.Errorf("%s: %w", c.mechanism, err)
	case !c.conv.Done():
		return []byte(out), false, nil
	case !c.conv.Valid():
		return nil, false, errors.New(
			c.mechanism + ": invalid server signature: the server did not prove that it knows the password")
	}
	return nil, true, nil
}

// checkIterations rejects a server-first message whose iteration count would take too long to
// compute.
func checkIterations(serverFirst string) error {
	for f := range strings.SplitSeq(serverFirst, ",") {
		if text, ok := strings.CutPrefix(f, "i="); ok {
			if n, err := strconv.Atoi(text); err == nil && n > maxServerIterations {
				return fmt.Errorf("SCRAM: the server requires %d iterations, the limit is %d", n, maxServerIterations)
			}
		}
	}
	return nil
}
