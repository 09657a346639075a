package sqlcmd

import (
	"slices"
	"testing"

	"ottla.dev/ottla/internal/data/value"
	"ottla.dev/ottla/internal/sql"
)

func TestFieldsOfStarKeepTheirDigits(t *testing.T) {
	const number = "1234567.123456789012"
	record, _ := value.ParseJSON(`{"v":` + number + "}")
	cells, err := newColumns([]sql.Column{{Star: true}}).spread(nil, value.Row{record})
	if err != nil {
		t.Fatal(err)
	}
	if got := string(appendCell(nil, cells[0])); got != number {
		t.Errorf("got %s, want %s", got, number)
	}
}

func TestRepeatedNameGetsASuffixWhateverItsType(t *testing.T) {
	c := newColumns([]sql.Column{
		{Name: "sum", Type: value.TypeBigint()},
		{Name: "sum", Type: value.TypeNumeric()},
		{Name: "sum"},
	})
	var got []string
	for _, h := range c.all {
		got = append(got, h.name)
	}
	if want := []string{"sum", "sum_2", "sum_3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
