package admin

import "strings"

// A Reason tells apart failures for which Apache Kafka has a single error code.
type Reason int

// The reasons, each with the code that it refines.
const (
	OtherReason      Reason = iota
	NotClassicGroup         // GROUP_ID_NOT_FOUND for a group of another type
	WrongCredentials        // SASL_AUTHENTICATION_FAILED
	NotANumber              // INVALID_CONFIG
	UnknownConfig           // INVALID_CONFIG
	CompactionLags          // INVALID_CONFIG: the minimum exceeds the maximum
)

// ReasonOf returns the reason that a broker's error message states. The words are Apache Kafka's, which Ottla's brokers
// repeat because Kafka's clients and tools read them too.
func ReasonOf(message string) Reason {
	switch {
	case strings.Contains(message, "not a classic group"):
		return NotClassicGroup
	case strings.Contains(message, "invalid credentials"), strings.Contains(message, "Invalid username"):
		return WrongCredentials
	case strings.Contains(message, ": Not a number"):
		return NotANumber
	case strings.Contains(message, "Unknown ") && strings.Contains(message, " config name: "):
		return UnknownConfig
	case strings.Contains(message, "> max.compaction.lag.ms"):
		return CompactionLags
	}
	return OtherReason
}
