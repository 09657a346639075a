-- Each line is a Query message, and after "=>" what PostgreSQL 15 responds: tags, rows and SQLSTATEs.
CREATE TABLE a (id int PRIMARY KEY, balance numeric(10,2) NOT NULL, note varchar(5)) => CREATE TABLE
CREATE TABLE log (n int, at date) => CREATE TABLE
CREATE TABLE pair (x text, y bigint, doc jsonb, raw json, PRIMARY KEY (y, x)) => CREATE TABLE

INSERT INTO a VALUES (1, 100, 'ann'), (2, 50, DEFAULT) => INSERT 0 2
INSERT INTO a VALUES (3, 1), (1, 1) => 23505
INSERT INTO a VALUES (3, 1), (3, 2) => 23505
INSERT INTO a (balance, id) SELECT 5, id FROM a => 23505
INSERT INTO a VALUES (1, 1), (3, 3), (3, 4) ON CONFLICT DO NOTHING => INSERT 0 1
INSERT INTO a VALUES (1, 1) ON CONFLICT (balance) DO NOTHING => 42P10
INSERT INTO log VALUES (1) ON CONFLICT (n) DO NOTHING => 42P10
INSERT INTO a VALUES (1, 1) ON CONFLICT DO UPDATE SET balance = 1 => 42601
INSERT INTO a VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET balance = balance + 1 => 42702
INSERT INTO a VALUES (1, 1), (1, 2) ON CONFLICT (id) DO UPDATE SET balance = 1 => 21000
INSERT INTO a VALUES (9, 1), (9, 2) ON CONFLICT (id) DO UPDATE SET balance = 1 => 21000
INSERT INTO a VALUES (1, 1), (4, 4) ON CONFLICT (id) DO UPDATE SET balance = a.balance + excluded.balance => INSERT 0 2
INSERT INTO a AS o VALUES (2, 7), (3, 7) ON CONFLICT ON CONSTRAINT a_pkey DO UPDATE SET note = 'low' WHERE o.balance < excluded.balance => INSERT 0 1
INSERT INTO a VALUES (4, 0) ON CONFLICT (id) DO UPDATE SET balance = (SELECT max(balance) FROM a) => INSERT 0 1
SELECT * FROM a ORDER BY id => (1,101.00,ann) (2,50.00,) (3,3.00,low) (4,101.00,) SELECT 4

UPDATE a SET balance = balance / 3, note = NULL WHERE id = 1 => UPDATE 1
UPDATE a SET (balance, note) = ('4.5', 'x') WHERE id = 4 => UPDATE 1
UPDATE a SET balance = 0 WHERE id = 99 => UPDATE 0
UPDATE a SET balance = NULL => 23502
UPDATE a SET note = 'too long' => 22001
UPDATE a SET balance = 1 / (id - 3) => 22012
UPDATE a SET nothing = 1 => 42703
UPDATE a SET note = 'a', note = 'b' => 42601
UPDATE a SET id = 2 WHERE id = 1 => 23505
UPDATE a SET id = id + 10 WHERE id > 2 => UPDATE 2
UPDATE a o SET note = v.note FROM (VALUES (2, 'two'), (2, 'two'), (7, 'no')) v (id, note) WHERE v.id = o.id => UPDATE 1
DELETE FROM a WHERE id IN (SELECT max(id) FROM a) => DELETE 1
DELETE FROM a USING (VALUES (13), (13)) v (id) WHERE a.id = v.id => DELETE 1
DELETE FROM nothing => 42P01
INSERT INTO a VALUES (13, 13) => INSERT 0 1
SELECT * FROM a ORDER BY id => (1,33.67,) (2,50.00,two) (13,13.00,) SELECT 3

INSERT INTO pair VALUES ('a', 1, '{"k": 1}', '{"b": 1.0,  "a": 2}'), ('b', 1, NULL, NULL) => INSERT 0 2
INSERT INTO pair VALUES ('a', 1) => 23505
INSERT INTO pair VALUES ('a', 1, '{"l": 2}') ON CONFLICT (x, y) DO UPDATE SET doc = pair.doc || excluded.doc => INSERT 0 1
DELETE FROM pair WHERE x = 'b' => DELETE 1
SELECT * FROM pair => (a,1,{"k": 1, "l": 2},{"b": 1.0,  "a": 2}) SELECT 1

-- A debit, and a credit that fails.
BEGIN; UPDATE a SET balance = balance - 10 WHERE id = 2 => BEGIN UPDATE 1
SELECT balance FROM a WHERE id = 2 => (40.00) SELECT 1
UPDATE a SET balance = balance + 1e9 WHERE id = 1 => 22003
SELECT 1 => 25P02
COMMIT => ROLLBACK
INSERT INTO log VALUES (1); DELETE FROM a; SELECT 1 / count(*) FROM a => INSERT 0 1 DELETE 3 22012
SELECT sum(balance), (SELECT count(*) FROM log) FROM a => (96.67,0) SELECT 1

BEGIN; INSERT INTO a VALUES (5, 5); INSERT INTO log VALUES (5, '2026-01-02'); SAVEPOINT s => BEGIN INSERT 0 1 INSERT 0 1 SAVEPOINT
UPDATE a SET balance = balance * 2; DELETE FROM a WHERE id = 1; INSERT INTO log SELECT * FROM log => UPDATE 4 DELETE 1 INSERT 0 1
SELECT sum(balance), (SELECT count(*) FROM log) FROM a => (136.00,2) SELECT 1
INSERT INTO a VALUES (5, 0) => 23505
ROLLBACK TO s => ROLLBACK
DELETE FROM a WHERE id = 2; INSERT INTO a VALUES (2, 2); UPDATE a SET balance = balance + 1 WHERE id = 5 => DELETE 1 INSERT 0 1 UPDATE 1
DECLARE c CURSOR FOR SELECT id FROM a ORDER BY id; INSERT INTO a VALUES (6, 6); FETCH ALL c => DECLARE CURSOR INSERT 0 1 (1) (2) (5) (13) FETCH 4
COMMIT => COMMIT
SELECT id, balance, at FROM a LEFT JOIN log ON n = id ORDER BY id => (1,33.67,) (2,2.00,) (5,6.00,2026-01-02) (6,6.00,) (13,13.00,) SELECT 5

PREPARE credit AS UPDATE a SET balance = $1, note = $2 WHERE id = $3 => PREPARE
EXECUTE credit('1.5', 'paid', 6) => UPDATE 1
PREPARE put AS INSERT INTO a VALUES ($1, 0) ON CONFLICT (id) DO UPDATE SET balance = $2 WHERE a.note = $3 => PREPARE
EXECUTE put(6, 2.5, 'paid') => INSERT 0 1
SELECT * FROM a WHERE id = 6 => (6,2.50,paid) SELECT 1
BEGIN READ ONLY; DELETE FROM a => BEGIN 25006
ROLLBACK => ROLLBACK

-- These are more rows than a statement looks up together.
INSERT INTO a SELECT i, i FROM generate_series(1, 3000) i ON CONFLICT (id) DO UPDATE SET balance = excluded.balance => INSERT 0 3000
BEGIN; UPDATE a SET balance = balance + 1; DELETE FROM a WHERE id % 2 = 0; COMMIT => BEGIN UPDATE 3000 DELETE 1500 COMMIT
SELECT count(*), sum(balance) FROM a => (1500,2251500.00) SELECT 1
