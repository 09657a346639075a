package value

import "time"

// This file reads and writes the usual form of a time, 2026-11-01T10:37:05.123Z, without package time, whose zones and
// layouts cost several times as much as the digits. timeScanner defines which texts are times, and reads all others.

const (
	dateLength  = len("2026-11-01")
	clockLength = len("10:37:05")
)

// twoDigits returns the number at s[at], which is negative unless both bytes are digits.
func twoDigits(s string, at int) int64 {
	if !isDigit(s[at]) || !isDigit(s[at+1]) {
		return -1
	}
	return int64(s[at]-'0')*10 + int64(s[at+1]-'0')
}

// usualDate reads a valid date at the start of s, and returns its days since 1970.
func usualDate(s string) (days int64, ok bool) {
	const (
		daysBeforeMarch = 306     // from March 1 to the next January 1
		daysBefore1970  = 719_162 // from the year 1
	)
	if len(s) < dateLength || s[4] != '-' || s[7] != '-' {
		return 0, false
	}
	century := twoDigits(s, 0)
	years := twoDigits(s, 2)
	year := century*100 + years
	month := twoDigits(s, 5)
	day := twoDigits(s, 8)
	if century < 0 || years < 0 || year < 1 || month < 1 || month > 12 || day < 1 || day > lastDayOf(year, month) {
		return 0, false
	}
	// In a year that starts with March, the leap day comes last, and five months always have 153 days.
	if month -= 3; month < 0 {
		month += 12
		year--
	}
	days = year*365 + year/4 - year/100 + year/400 + (153*month+2)/5 + day - 1
	return days - daysBeforeMarch - daysBefore1970, true
}

func lastDayOf(year, month int64) int64 {
	if month == int64(time.February) && year%4 == 0 && (year%100 != 0 || year%400 == 0) {
		return 29
	}
	return [...]int64{31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31}[month-1]
}

// usualTime reads a date, which may be followed by a time with seconds, up to six more digits, and Z or an offset such as
// +02:00. It returns the microseconds from 1970 to what the clock shows, and those of the offset.
func usualTime(s string) (wall, offset int64, ok bool) {
	days, ok := usualDate(s)
	if !ok || len(s) == dateLength {
		return days * microsPerDay, 0, ok
	}
	if len(s) <= dateLength+clockLength || s[dateLength] != 'T' && s[dateLength] != ' ' {
		return 0, 0, false
	}
	s = s[dateLength+1:]
	clock, ok := hoursAndMinutes(s)
	seconds := twoDigits(s, 6)
	if !ok || s[5] != ':' || seconds < 0 || seconds > 59 {
		return 0, 0, false
	}
	wall = days*microsPerDay + clock + seconds*microsPerSecond
	s = s[clockLength:]
	if s != "" && s[0] == '.' {
		s = s[1:]
		for unit := int64(microsPerSecond / 10); unit > 0 && s != "" && isDigit(s[0]); unit /= 10 {
			wall += int64(s[0]-'0') * unit
			s = s[1:]
		}
	}
	switch {
	case s == "" || s == "Z":
		return wall, 0, true
	case len(s) != len("+02:00") || s[0] != '+' && s[0] != '-':
		return 0, 0, false
	}
	offset, ok = hoursAndMinutes(s[1:])
	ok = ok && offset <= maxOffset*microsPerSecond
	if s[0] == '-' {
		offset = -offset
	}
	return wall, offset, ok
}

// hoursAndMinutes returns the microseconds of the start of a text such as 10:37.
func hoursAndMinutes(s string) (micros int64, ok bool) {
	hours := twoDigits(s, 0)
	minutes := twoDigits(s, 3)
	ok = s[2] == ':' && hours >= 0 && hours < 24 && minutes >= 0 && minutes < 60
	return hours*microsPerHour + minutes*microsPerMinute, ok
}

// appendDigits appends the last digits of a number that is not negative.
func appendDigits(dst []byte, n int64, digits int) []byte {
	dst = append(dst, "000000"[:digits]...)
	for i := len(dst) - 1; i >= len(dst)-digits; i-- {
		dst[i] = byte('0' + n%10)
		n /= 10
	}
	return dst
}

// appendDate appends the date of a time in its zone.
func appendDate(dst []byte, t time.Time) []byte {
	year, month, day := t.Date()
	if year < 0 || year > 9999 {
		return t.AppendFormat(dst, time.DateOnly)
	}
	dst = append(appendDigits(dst, int64(year), 4), '-')
	dst = append(appendDigits(dst, int64(month), 2), '-')
	return appendDigits(dst, int64(day), 2)
}

// appendWallClock appends the hours, minutes and whole seconds of a time in its zone.
func appendWallClock(dst []byte, t time.Time) []byte {
	hour, minute, second := t.Clock()
	dst = append(appendDigits(dst, int64(hour), 2), ':')
	dst = append(appendDigits(dst, int64(minute), 2), ':')
	return appendDigits(dst, int64(second), 2)
}
