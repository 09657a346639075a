package sasl

import (
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/record"
)

// scramNames lists the SCRAM mechanisms by their ID in metadata records and requests, starting at
// 1.
var scramNames = [...]string{"", config.ScramSHA256, config.ScramSHA512}

// ScramNumber returns the ID of a SCRAM mechanism, or 0 for any other name.
func ScramNumber(mechanism string) int8 {
	for n, name := range scramNames {
		if name == mechanism {
			return int8(n)
		}
	}
	return 0
}

// ScramName returns the SCRAM mechanism with the given ID, or "" if it is unknown.
func ScramName(number int8) string {
	if number < 0 || int(number) >= len(scramNames) {
		return ""
	}
	return scramNames[number]
}

// Record returns the metadata record that stores the credential for a user and mechanism.
func (c Credential) Record(user, mechanism string) *record.UserScramCredentialRecord {
	r := record.NewUserScramCredentialRecord()
	r.Name = user
	r.Mechanism = ScramNumber(mechanism)
	r.Iterations = int32(c.Iterations)
	r.Salt = c.Salt
	r.StoredKey = c.StoredKey
	r.ServerKey = c.ServerKey
	return r
}

// FromRecord returns the credential stored in a metadata record.
func FromRecord(r *record.UserScramCredentialRecord) Credential {
	return Credential{Salt: r.Salt, StoredKey: r.StoredKey, ServerKey: r.ServerKey, Iterations: int(r.Iterations)}
}
