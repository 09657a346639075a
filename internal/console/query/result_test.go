package query

import (
	"testing"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

func TestFieldsOfStarKeepTheirDigits(t *testing.T) {
	const number = "1234567.123456789012"
	record, _ := value.ParseJSON(`{"v":` + number + "}")
	spread, err := newResult([]sql.Column{{Star: true}}, false, nil, false).spread(value.Row{record})
	if err != nil {
		t.Fatal(err)
	}
	if got := string(value.AppendText(nil, spread.cells[0])); got != number {
		t.Errorf("got %s, want %s", got, number)
	}
}
