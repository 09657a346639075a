package source

import (
	"strconv"
	"testing"
	"time"

	"ottla.dev/ottla/connect/exactvalue"
	"ottla.dev/ottla/connect/jdbc/internal/database"
)

func TestTruncatedTimesHaveNoExactValues(t *testing.T) {
	for _, truncates := range []bool{false, true} {
		config, _ := properties().Parse(map[string]string{truncateProperty: strconv.FormatBool(truncates)})
		s := &settings{Config: config, target: &database.Target{Dialect: database.Postgres}, zone: time.UTC}
		for typ, text := range map[string]string{"timestamp": "2027-01-05 10:00:00.123456", "time": "10:00:00.123456"} {
			_, decode := s.temporalType(database.Field{Type: typ})
			v, err := decode(text)
			if _, isExact := v.(exactvalue.Value); err != nil || isExact == truncates {
				t.Errorf("%s with %s=%v: got %v, %v", typ, truncateProperty, truncates, v, err)
			}
		}
	}
}
