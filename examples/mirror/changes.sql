-- Changes to the original. changes.jsonl has the events that Debezium 3.6.0 published for them, without keys and tombstones.
INSERT INTO products VALUES
    (1, 'Kettle', 'Steel, 1.7 l', 24.50, '2026-03-01', '2026-05-01 10:00:00.123456', '2026-05-01 10:00:00+02', true),
    (2, 'Teapot', NULL, 12.00, NULL, NULL, NULL, false),
    (3, 'Cup', 'Porcelain', 3.25, '2025-11-15', NULL, NULL, true);
UPDATE products SET price = 19.99 WHERE id = 1;
DELETE FROM products WHERE id = 2;
