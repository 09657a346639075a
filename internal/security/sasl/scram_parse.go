package sasl

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
)

// ParseUser parses a credential in the syntax of kafka-storage --add-scram:
//
//	SCRAM-SHA-256=[name=alice,password=secret]
//	SCRAM-SHA-512=[name=alice,iterations=8192,salt="base64",saltedpassword="base64"]
//
// A salted password is enough to log in. Ottla therefore also takes the two keys that a server stores, which are not:
//
//	SCRAM-SHA-512=[name=alice,salt="base64",storedkey="base64",serverkey="base64"]
//
// Its errors include names only, never passwords or salts.
func ParseUser(text string) (*record.UserScramCredentialRecord, error) {
	mechanism, rest, ok := strings.Cut(text, "=")
	rest, opened := strings.CutPrefix(rest, "[")
	rest, closed := strings.CutSuffix(rest, "]")
	switch {
	case !ok || !opened || !closed:
		return nil, errors.New("expected MECHANISM=[name=…,password=…]")
	case ScramNumber(mechanism) == 0:
		return nil, fmt.Errorf("unknown mechanism %q: expected %s or %s",
			mechanism, config.ScramSHA256, config.ScramSHA512)
	}
	given := make(map[string]string)
	for part := range strings.SplitSeq(rest, ",") {
		key, val, ok := strings.Cut(part, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		switch key {
		case "name", "password", "iterations", "salt", "saltedpassword", "storedkey", "serverkey":
		default:
			ok = false
		}
		if _, twice := given[key]; !ok || twice {
			return nil, errors.New(
				"unknown or duplicate field: expected name=, password= or saltedpassword=, and optionally iterations= and salt=")
		}
		given[key] = strings.Trim(strings.TrimSpace(val), `"`)
	}
	_, byPassword := given["password"]
	_, salted := given["saltedpassword"]
	salted = salted || given["storedkey"]+given["serverkey"] != ""
	if given["name"] == "" || byPassword == salted || salted && given["salt"] == "" {
		return nil, errors.New("expected a name, and either a password or a saltedpassword with its salt")
	}
	iterations := MinIterations
	if n, ok := given["iterations"]; ok {
		var err error
		iterations, err = strconv.Atoi(n)
		if err != nil || iterations < MinIterations || iterations > MaxIterations {
			return nil, fmt.Errorf("iterations must be between %d and %d", MinIterations, MaxIterations)
		}
	}
	c, err := givenCredential(mechanism, given, iterations)
	if err != nil {
		return nil, err
	}
	return c.Record(given["name"], mechanism), nil
}

func givenCredential(mechanism string, given map[string]string, iterations int) (c Credential, err error) {
	salt := NewSalt()
	if text, ok := given["salt"]; ok {
		if salt, err = base64.StdEncoding.DecodeString(text); err != nil || len(salt) == 0 {
			return c, errors.New("salt is not valid base64")
		}
	}
	if text, ok := given["saltedpassword"]; ok {
		salted, err := base64.StdEncoding.DecodeString(text)
		if err != nil || len(salted) == 0 {
			return c, errors.New("saltedpassword is not valid base64")
		}
		return CredentialOf(mechanism, salted, salt, iterations), nil
	}
	if given["storedkey"]+given["serverkey"] != "" {
		return storedCredential(mechanism, given, Credential{Salt: salt, Iterations: iterations})
	}
	if given["password"] == "" {
		return c, errors.New("the password is empty")
	}
	return NewCredential(mechanism, given["password"], salt, iterations), nil
}

func storedCredential(mechanism string, given map[string]string, c Credential) (_ Credential, err error) {
	for name, key := range map[string]*[]byte{"storedkey": &c.StoredKey, "serverkey": &c.ServerKey} {
		*key, err = base64.StdEncoding.DecodeString(given[name])
		if err != nil || len(*key) != scramHash(mechanism)().Size() {
			return c, errors.New("storedkey and serverkey must both be digests of the mechanism, in base64")
		}
	}
	return c, nil
}

// FormatUser returns the text from which ParseUser gets a credential. Nobody can log in with it.
func FormatUser(name, mechanism string, c Credential) string {
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("%s=[name=%s,iterations=%d,salt=%s,storedkey=%s,serverkey=%s]",
		mechanism, name, c.Iterations, encode(c.Salt), encode(c.StoredKey), encode(c.ServerKey))
}
