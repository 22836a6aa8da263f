-- One call of each function and operator that released versions offer although PostgreSQL lacks it.
SELECT arrow_typeof(1);
--> Int32
SELECT cast_to_type('4', 1);
--> 4
SELECT try_cast_to_type('x', 1);
--> -
SELECT ifnull(NULL, 2);
--> 2
SELECT nvl(NULL, 2);
--> 2
SELECT nvl2(1, 2, 3);
--> 2
SELECT isnan('NaN'::float8);
--> t
SELECT iszero(0::float8);
--> t
SELECT nanvl('NaN'::float8, 2::float8);
--> 2
SELECT log2(8::float8);
--> 3
SELECT signum(-3::float8);
--> -1
SELECT bitwise_not(5);
--> -6
SELECT contains('rack', 'ac');
--> t
SELECT ends_with('rack', 'ck');
--> t
SELECT find_in_set('b', 'a,b');
--> 2
SELECT instr('rack', 'c');
--> 3
SELECT levenshtein('rack', 'rock');
--> 1
SELECT substr_index('a.b.c', '.', 2);
--> a.b
SELECT substring_index('a.b.c', '.', -1);
--> c
SELECT substring_matching('rack 12', '[0-9]+');
--> 12
SELECT trim(' a ');
--> a
SELECT date_format(date '2024-03-01', '%Y/%m');
--> 2024/03
SELECT to_local_time(timestamptz '2024-03-01 12:00+00');
--> 2024-03-01 12:00:00
SELECT to_time('12:30:00');
--> 12:30:00
SELECT to_timestamp_millis(1500);
--> 1970-01-01 00:00:01.5+00
SELECT array_add(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {4,3,5}
SELECT array_any_value(ARRAY[3, 1, 3]);
--> 3
SELECT array_avg(ARRAY[3, 1, 3]);
--> 2.3333333333333335
SELECT array_compact(ARRAY[3, 1, 3]);
--> {3,1,3}
SELECT array_concat(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3,1,3,1,2,2}
SELECT array_distance(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> 2.449489742783178
SELECT array_distinct(ARRAY[3, 1, 3]);
--> {3,1}
SELECT array_element(ARRAY[3, 1, 3], 3);
--> 3
SELECT array_empty(ARRAY[3, 1, 3]);
--> f
SELECT array_except(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3}
SELECT array_extract(ARRAY[3, 1, 3], 3);
--> 3
SELECT array_has(ARRAY[3, 1, 3], 3);
--> t
SELECT array_has_all(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> f
SELECT array_has_any(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> t
SELECT array_indexof(ARRAY[3, 1, 3], 3);
--> 1
SELECT array_intersect(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {1}
SELECT array_join(ARRAY[3, 1, 3], '-');
--> 3-1-3
SELECT array_max(ARRAY[3, 1, 3]);
--> 3
SELECT array_min(ARRAY[3, 1, 3]);
--> 1
SELECT array_normalize(ARRAY[3, 1, 3]);
--> {0.6882472016116852,0.22941573387056174,0.6882472016116852}
SELECT array_pop_back(ARRAY[3, 1, 3]);
--> {3,1}
SELECT array_pop_front(ARRAY[3, 1, 3]);
--> {1,3}
SELECT array_product(ARRAY[3, 1, 3]);
--> 9
SELECT array_push_back(ARRAY[3, 1, 3], 3);
--> {3,1,3,3}
SELECT array_push_front(1, ARRAY[3, 1, 3]);
--> {1,3,1,3}
SELECT array_remove_all(ARRAY[3, 1, 3], 3);
--> {1}
SELECT array_remove_n(ARRAY[3, 1, 3], 3, 1);
--> {1,3}
SELECT array_replace_all(ARRAY[3, 1, 3], 3, 1);
--> {1,1,1}
SELECT array_replace_n(ARRAY[3, 1, 3], 3, 9, 1);
--> {9,1,3}
SELECT array_reverse(ARRAY[3, 1, 3]);
--> {3,1,3}
SELECT array_scale(ARRAY[3, 1, 3], 3);
--> {9,3,9}
SELECT array_slice(ARRAY[3, 1, 3], 2, 3);
--> {1,3}
SELECT array_sort(ARRAY[3, 1, 3]);
--> {1,3,3}
SELECT array_subtract(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {2,-1,1}
SELECT array_sum(ARRAY[3, 1, 3]);
--> 7
SELECT array_union(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3,1,2}
SELECT arrays_overlap(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> t
SELECT cosine_distance(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> 0.1588089758079403
SELECT dot_product(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> 11
SELECT element_at(map(ARRAY['k'], ARRAY[7]), 'k');
--> {7}
SELECT empty(ARRAY[3, 1, 3]);
--> f
SELECT flatten(ARRAY[[1], [2]]);
--> {1,2}
SELECT inner_product(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> 11
SELECT list_add(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {4,3,5}
SELECT list_any_value(ARRAY[3, 1, 3]);
--> 3
SELECT list_append(ARRAY[3, 1, 3], 3);
--> {3,1,3,3}
SELECT list_avg(ARRAY[3, 1, 3]);
--> 2.3333333333333335
SELECT list_cat(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3,1,3,1,2,2}
SELECT list_compact(ARRAY[3, 1, 3]);
--> {3,1,3}
SELECT list_concat(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3,1,3,1,2,2}
SELECT list_contains(ARRAY[3, 1, 3], 3);
--> t
SELECT list_dims(ARRAY[3, 1, 3]);
--> {3}
SELECT list_distance(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> 2.449489742783178
SELECT list_distinct(ARRAY[3, 1, 3]);
--> {3,1}
SELECT list_element(ARRAY[3, 1, 3], 3);
--> 3
SELECT list_empty(ARRAY[3, 1, 3]);
--> f
SELECT list_except(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3}
SELECT list_extract(ARRAY[3, 1, 3], 3);
--> 3
SELECT list_has(ARRAY[3, 1, 3], 3);
--> t
SELECT list_has_all(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> f
SELECT list_has_any(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> t
SELECT list_indexof(ARRAY[3, 1, 3], 3);
--> 1
SELECT list_intersect(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {1}
SELECT list_join(ARRAY[3, 1, 3], '-');
--> 3-1-3
SELECT list_length(ARRAY[3, 1, 3]);
--> 3
SELECT list_max(ARRAY[3, 1, 3]);
--> 3
SELECT list_ndims(ARRAY[3, 1, 3]);
--> 1
SELECT list_normalize(ARRAY[3, 1, 3]);
--> {0.6882472016116852,0.22941573387056174,0.6882472016116852}
SELECT list_pop_back(ARRAY[3, 1, 3]);
--> {3,1}
SELECT list_pop_front(ARRAY[3, 1, 3]);
--> {1,3}
SELECT list_position(ARRAY[3, 1, 3], 3);
--> 1
SELECT list_positions(ARRAY[3, 1, 3], 3);
--> {1,3}
SELECT list_prepend(1, ARRAY[3, 1, 3]);
--> {1,3,1,3}
SELECT list_product(ARRAY[3, 1, 3]);
--> 9
SELECT list_push_back(ARRAY[3, 1, 3], 3);
--> {3,1,3,3}
SELECT list_push_front(1, ARRAY[3, 1, 3]);
--> {1,3,1,3}
SELECT list_remove(ARRAY[3, 1, 3], 3);
--> {1,3}
SELECT list_remove_all(ARRAY[3, 1, 3], 3);
--> {1}
SELECT list_remove_n(ARRAY[3, 1, 3], 3, 1);
--> {1,3}
SELECT list_replace(ARRAY[3, 1, 3], 3, 1);
--> {1,1,3}
SELECT list_replace_all(ARRAY[3, 1, 3], 3, 1);
--> {1,1,1}
SELECT list_replace_n(ARRAY[3, 1, 3], 3, 9, 1);
--> {9,1,3}
SELECT list_reverse(ARRAY[3, 1, 3]);
--> {3,1,3}
SELECT list_scale(ARRAY[3, 1, 3], 3);
--> {9,3,9}
SELECT list_slice(ARRAY[3, 1, 3], 2, 3);
--> {1,3}
SELECT list_sort(ARRAY[3, 1, 3]);
--> {1,3,3}
SELECT list_subtract(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {2,-1,1}
SELECT list_sum(ARRAY[3, 1, 3]);
--> 7
SELECT list_to_string(ARRAY[3, 1, 3], '-');
--> 3-1-3
SELECT list_union(ARRAY[3, 1, 3], ARRAY[1, 2, 2]);
--> {3,1,2}
SELECT make_array(1, 2);
--> {1,2}
SELECT make_list(1, 2);
--> {1,2}
SELECT map_keys( map(ARRAY['k'], ARRAY[7]));
--> {k}
SELECT cardinality( map_entries(map(ARRAY['k'], ARRAY[7])));
--> 1
SELECT map_extract(map(ARRAY['k'], ARRAY[7]), 'k');
--> {7}
SELECT map_keys(map(ARRAY['k'], ARRAY[7]));
--> {k}
SELECT map_values(map(ARRAY['k'], ARRAY[7]));
--> {7}
SELECT string_to_list('a,b', ',');
--> {a,b}
SELECT rand() < 1;
--> t
SELECT length( uuid());
--> 36
SELECT today() = current_date;
--> t
SELECT range(1, 4);
--> 1; 2; 3
SELECT any_value(7) FROM generate_series(1, 3) x;
--> 7
SELECT approx_distinct(x) FROM generate_series(1, 3) x;
--> 3
SELECT approx_median(x::float8) FROM generate_series(1, 3) x;
--> 2
SELECT median(x::float8) FROM generate_series(1, 3) x;
--> 2
SELECT approx_percentile_cont(0.5) WITHIN GROUP (ORDER BY x::float8) FROM generate_series(1, 3) x;
--> 2
SELECT approx_percentile_cont_with_weight(x::float8, 1::float8, 0.5::float8) FROM generate_series(1, 3) x;
--> 2
SELECT quantile_cont(0.5) WITHIN GROUP (ORDER BY x::float8) FROM generate_series(1, 3) x;
--> 2
SELECT covar(x, 2 * x) FROM generate_series(1, 3) x;
--> 2
SELECT var(x::float8) FROM generate_series(1, 3) x;
--> 1
SELECT var_sample(x::float8) FROM generate_series(1, 3) x;
--> 1
SELECT var_population(x::float8) FROM generate_series(1, 3) x;
--> 0.6666666666666666
SELECT 2.0 < '10'::text, '10'::text < 2.0;
--> t|f
SELECT 2.0 <= '10'::text, '10'::text <= 2.0;
--> t|f
SELECT 2.0 > '10'::text, '10'::text > 2.0;
--> f|t
SELECT 2.0 >= '10'::text, '10'::text >= 2.0;
--> f|t
SELECT 2.0 = '10'::text, '10'::text = 2.0;
--> f|f
SELECT 2.0 <> '10'::text, '10'::text <> 2.0;
--> t|t
