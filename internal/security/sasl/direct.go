package sasl

import (
	"strings"
	"time"
	"unicode"

	"ottla.dev/ottla/internal/kafka/config"
)

// An HTTP client sends a password or a token as it is. This file plays the client's side of an exchange for it, so that
// the same code decides as on a Kafka connection.

// NewScramServer returns a Server with only the SCRAM mechanisms, whatever the listener enables.
func NewScramServer(settings *config.Config, users Users) *Server {
	cfg := Config{Settings: settings, Users: users, Now: time.Now}
	s := &Server{enabled: []string{config.ScramSHA512, config.ScramSHA256}, begin: map[string]func() Exchange{}}
	for _, m := range s.enabled {
		s.begin[m] = newScram(m, &cfg).begin
	}
	return s
}

// CheckPassword tries a password with each enabled mechanism that takes one.
func (s *Server) CheckPassword(user, password string) (_ Identity, ok bool) {
	for _, mechanism := range s.enabled {
		client, err := NewClient(mechanism, user, password)
		if err != nil {
			continue
		}
		if who, ok := converse(client, s.begin[mechanism]()); ok {
			return who, true
		}
	}
	return Identity{}, false
}

func converse(client Conversation, server Exchange) (_ Identity, ok bool) {
	var challenge []byte
	for {
		msg, _, err := client.Next(challenge)
		if err != nil {
			return Identity{}, false
		}
		response, who, done, err := server.Next(msg)
		if err != nil || done {
			return who, err == nil
		}
		challenge = response
	}
}

// CheckToken verifies an OAuth token, if OAUTHBEARER is enabled.
func (s *Server) CheckToken(token string) (_ Identity, ok bool) {
	x, enabled := s.Begin(config.OAuthBearer)
	if !enabled || strings.ContainsFunc(token, unicode.IsControl) { // they separate the fields of the message
		return Identity{}, false
	}
	_, who, done, err := x.Next([]byte("n,,\x01auth=Bearer " + token + "\x01\x01"))
	return who, done && err == nil
}
