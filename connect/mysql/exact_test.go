package mysql

import (
	"fmt"
	"testing"

	"ottla.dev/ottla/connect/mysql/internal/ddl"
)

func TestValuesThatTheirFieldsCannotHoldAreExact(t *testing.T) {
	for _, c := range []struct {
		column            ddl.Column
		times, text, want string
	}{
		{ddl.Column{JDBCType: ddl.Date, Optional: true}, "", "1970-01-02", "1"},
		{ddl.Column{JDBCType: ddl.Date, Optional: true}, "", "0000-00-00", "{<nil> 0000-00-00 false}"},
		{ddl.Column{JDBCType: ddl.Date}, "", "2023-02-30", "{0 2023-02-30 false}"},
		{ddl.Column{JDBCType: ddl.DateTime}, "", "2023-00-01 10:00:00.5", "{0 2023-00-01 10:00:00.500000 false}"},
		{ddl.Column{JDBCType: ddl.DateTime}, "nanoseconds", "9999-12-31 00:00:00", "{0 9999-12-31 00:00:00 false}"},
		{ddl.Column{JDBCType: ddl.Time}, "", "-01:00:00", "-3600000000"},
		{ddl.Column{JDBCType: ddl.Time}, "isostring", "-100:30:00.5", "{00:00:00Z -100:30:00.500000 false}"},
	} {
		f := (&typeMapper{carriesExact: true, times: c.times}).newField(&c.column)
		if value, err := f.text([]byte(c.text)); err != nil || fmt.Sprint(value) != c.want {
			t.Errorf("%s: got %v, %v, want %s", c.text, value, err, c.want)
		}
	}
	f := (&typeMapper{carriesExact: true}).newField(&ddl.Column{JDBCType: ddl.BigInt, Type: "BIGINT UNSIGNED"})
	if value, err := f.rowInteger(-1); err != nil || fmt.Sprint(value) != "{-1 18446744073709551615 false}" {
		t.Errorf("got %v, %v", value, err)
	}
}
