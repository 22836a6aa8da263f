//! The time of a file: its spellings, its parts, expressions, and changes of the clock.

use super::{LoadSite, TYPES};
use crate::parquet::copy_out;

#[tokio::test]
async fn a_time_in_parts_or_in_a_rare_spelling_partitions_the_table() {
    let site = LoadSite::start().await;
    let cases = [
        ("Date,Time,v\n2024-01-31,10:30:00,1\n", "2024-01-31|10:30:00|1|2024-01-31 10:30:00+00"),
        ("day,clock\n31.01.2024,0:30\n", "2024-01-31|0:30|2024-01-31 00:30:00+00"),
        ("date,time\n2024-01-31,1:05 PM\n", "2024-01-31|1:05 PM|2024-01-31 13:05:00+00"),
        (
            "StartDate,EndTime,StartTime\n2024-01-31,11:00,10:00\n",
            "2024-01-31|11:00:00|10:00:00|2024-01-31 10:00:00+00",
        ),
        ("date,hour\n20240131,24\n", "2024-01-31|24|2024-02-01 00:00:00+00"),
        ("year,month,day,hour\n2024,1,31,7\n", "2024|1|31|7|2024-01-31 07:00:00+00"),
        ("YY,MM,DD,hh,mm\n2024,1,31,7,5\n", "2024|1|31|7|5|2024-01-31 07:05:00+00"),
        ("Year,DOY,MST\n2024,32,930\n", "2024|32|930|2024-02-01 09:30:00+00"),
        ("year,month\n1949,February\n", "1949|February|1949-02-01"),
        ("month,year,date\nMay,2005,May-2005\n", "May|2005|May-2005|2005-05-01"),
        ("Date,v\n10142018,1\n", "10142018|1|2018-10-14"),
        ("Date,Time\n31012024,10:30\n", "31012024|10:30:00|2024-01-31 10:30:00+00"),
        ("Month,v\n1958-03,1\n", "1958-03|1|1958-03-01"),
        ("quarter,v\n2016-Q2,1\n", "2016-Q2|1|2016-04-01"),
        ("year,quarter\n1959,3\n", "1959|3|1959-07-01"),
        ("Week,Year\n9,2020\n", "9|2020|2020-02-24"),
        ("Saison,Kalenderwoche\n2010/11,2011-W22\n", "2010/11|2011-W22|2011-05-30"),
        ("date,hour,min,max\n2024-01-31,7,12,20\n", "2024-01-31|7|12|20|2024-01-31 07:00:00+00"),
        ("date,hour,mm\n2024-01-31,7,2\n", "2024-01-31|7|2|2024-01-31 07:00:00+00"),
        ("date,bytes_per_day\n2024-01-31,1500000000\n", "2024-01-31|1500000000"),
        ("1958-03,1\n", "1958-03|1|1958-03-01"),
        ("Year,v\n2016,1\n", "2016|1|2016-01-01"),
        ("time,v\n20180101:0010,1\n", "2018-01-01 00:10:00+00|1"),
        ("20200101 170000065,1\n", "2020-01-01 17:00:00.065+00|1"),
        ("time,v\n2005-06-03-15.42.50.675872,1\n", "2005-06-03 15:42:50.675872+00|1"),
        ("time,v\n2020年1月2日,1\n", "2020-01-02|1"),
        ("time,v\n2020年01月02日 9:30,1\n", "2020-01-02 09:30:00+00|1"),
        ("time,v\n2020년 1월 2일 9시 5분,1\n", "2020-01-02 09:05:00+00|1"),
        ("time,v\n10/Oct/2000:13:55:36 -0700,1\n", "2000-10-10 20:55:36+00|1"),
        ("time,v\n2014-05-07 13:29:50+0100 [Europe/London],1\n", "2014-05-07 12:29:50+00|1"),
        ("1700000000123,1\n", "1700000000123|1|2023-11-14 22:13:20.123+00"),
        ("user,created_utc\n7,1700000000\n", "7|1700000000|2023-11-14 22:13:20+00"),
        ("STN,YYYYMMDD,HH\n260,20240131,7\n", "260|20240131|7|2024-01-31 07:00:00+00"),
        ("year,fecha\n2024,20240131\n", "2024|20240131|2024-01-31"),
        ("site,AAAAMMJJHH\n1,2024013107\n", "1|2024013107|2024-01-31 07:00:00+00"),
        ("53131,20240131,1013\n", "53131|20240131|1013|2024-01-31"),
        ("iyear,v\n2014,1\n", "2014|1|2014-01-01"),
        ("obs_year,month,obs_month\n2014,1,3\n", "2014|1|3|2014-03-01"),
        ("Month,Year\n3,14\n", "3|14|2014-03-01"),
        ("YY,MM,DD,hh\n98,01,31,07\n", "98|01|31|07|1998-01-31 07:00:00+00"),
        ("REF_DATE,v\n1958-03,1\n", "1958-03|1|1958-03-01"),
        ("Month,v\n03/1958,1\n", "03/1958|1|1958-03-01"),
        ("Quarter,v\nQ2 2016,1\n", "Q2 2016|1|2016-04-01"),
        ("time,run_time,wait_time_ns\n2024-01-31,30000,812000000\n", "2024-01-31|30000|812000000"),
    ];
    for (index, (contents, row)) in cases.into_iter().enumerate() {
        assert_eq!(site.rows_of(&format!("f{index}"), contents, "").await, [row], "{contents}");
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM timescaledb_information.hypertables").await, cases.len().to_string());

    assert_eq!(site.rows_of("people", "name,birth_year\nx,1980\n", "").await, ["x|1980"]);

    // Later files fill the added column too, and a table without it stays as it is.
    site.write("later", "Date,Time,v\n2024-02-01,11:00:00,2\n");
    site.load("later --table f0 --timezone -04:00");
    assert_eq!(site.sql.one("SELECT max(datetime) FROM f0").await, "2024-02-01 15:00:00+00");
    site.load("f0 --table own --time date");
    site.load("later --table own");
    assert_eq!(site.sql.one("SELECT * FROM own WHERE v = 2").await, "2024-02-01|11:00:00|2");
    assert_eq!(site.rows_of("years", "fy,v\n2016,1\n", "--time fy").await, ["2016|1|2016-01-01"]);
    site.write("bad", "year,month,day,hour\n2024,2,30,7\n");
    site.assert_fails("bad --table f5", "bad, line 2, column time: \"30\" in day");
}

#[tokio::test]
async fn later_files_have_their_time_in_the_same_parts() {
    let site = LoadSite::start().await;
    // The 130 alone would be half past one.
    site.rows_of("packed", "date,time\n2024-01-01,93015\n", "").await;
    let rows = site.rows_of("packed", "date,time\n2024-01-02,130\n", "").await;
    assert_eq!(rows, ["2024-01-01|93015|2024-01-01 09:30:15+00", "2024-01-02|130|2024-01-02 00:01:30+00"]);

    for (name, first, gap) in [
        ("minutes", "date,hour,minute\n2024-01-31,7,5\n", "2024-01-31,8,\n"),
        ("days", "year,month,day\n2024,1,31\n", "2024,2,\n"),
        ("trips", "date,start,time\n2024-01-31,9:00,10:00\n", "2024-01-31,11:00,\n"),
    ] {
        site.rows_of(name, first, "").await;
        site.write(name, format!("{first}{gap}"));
        site.assert_fails(name, &format!("{name}, line 3, column "));
    }
}

#[tokio::test]
async fn a_column_in_utc_stays_so_beside_local_times() {
    let site = LoadSite::start().await;
    let zone = "--timezone Europe/Berlin";
    let rows = site.rows_of("both", "TimeUTC,TimeDK\n2024-03-31 02:30,2024-03-31 04:30\n", zone).await;
    assert_eq!(rows, ["2024-03-31 02:30:00+00|2024-03-31 02:30:00+00"]);
    assert_eq!(site.rows_of("mislabeled", "utc\n2024-01-01 10:00\n", zone).await, ["2024-01-01 09:00:00+00"]);
}

#[tokio::test]
async fn an_offset_in_a_label_is_the_zone_of_its_times() {
    let site = LoadSite::start().await;
    let cases = [
        ("n,\"Date Time, GMT-04:00\"\n1,01/31/24 10:00:00 AM\n", "--datestyle mdy", "14:00:00+00"),
        ("time (UTC+5:30)\n2024-01-31 10:00:00\n", "", "04:30:00+00"),
        ("time UTC + 1 5min\n202401311000\n", "", "09:00:00+00"),
        ("time [+02:00]\n2024-01-31 10:00\n", "", "08:00:00+00"),
        ("time Etc/GMT+5\n2024-01-31 10:00\n", "", "15:00:00+00"),
        ("Date,\"Time, GMT-0400\"\n2024-01-31,10:00:00\n", "", "14:00:00+00"),
        ("time (+0200)\n2024-01-31 10:00\n", "", "08:00:00+00"),
        ("time_utc_-5\n2024-01-31 10:00\n", "", "15:00:00+00"),
        ("time (UTC–5)\n2024-01-31 10:00\n", "", "15:00:00+00"),
        ("n,time (UTC-4)\n1,10:00 Jan 31 2024\n", "", "14:00:00+00"),
        // A value's own zone wins, and so does a flag that no other column needs.
        ("time (UTC+1)\n20240131T100000Z\n", "", "10:00:00+00"),
        ("time (UTC+1)\n2024-01-31 10:00Z\n", "", "10:00:00+00"),
        ("time (UTC+1)\n1706695200\n", "", "10:00:00+00"),
        ("time (UTC+1)\n2024-01-31 10:00\n", "--timezone +00:00", "10:00:00+00"),
        ("time (UTC+1),utc\n2024-01-31 11:00,2024-01-31 10:00\n", "--timezone +01:00", "10:00:00+00"),
        ("local,time (UTC+1)\n2024-01-31 18:00,2024-01-31 10:00\n", "--timezone Asia/Tokyo", "09:00:00+00"),
    ];
    for (index, (contents, flags, clock)) in cases.into_iter().enumerate() {
        let rows = site.rows_of(&format!("f{index}"), contents, flags).await;
        assert!(rows[0].ends_with(&format!("2024-01-31 {clock}")), "{contents}: {rows:?}");
    }

    let local = r#"COPY (SELECT timestamp '2024-01-31 10:00' AS "utc+1") TO STDOUT (FORMAT parquet)"#;
    site.write("typed", copy_out(&site.sql, local).await);
    site.load("typed --type utc+1=timestamptz");
    assert_eq!(site.sql.one("TABLE typed").await, "2024-01-31 09:00:00+00");

    for zone in ["UTC+5.3", "UTC+5h30", "utc+05_45", "UTC+1/UTC+2", "GMT+1 with DST"] {
        site.write("unclear", format!("time ({zone})\n2024-01-31 10:00\n"));
        site.assert_fails("unclear", "name it with --timezone");
    }
    site.write("computed", "time (UTC-4)\n240131h10\n");
    site.assert_fails("computed --time-expression to_timestamp(time_utc_4,'YYMMDDhHH24')", "--timezone -04:00");
}

#[tokio::test]
async fn digits_are_no_local_time_and_no_month_by_mistake() {
    let site = LoadSite::start().await;
    let rows = site.rows_of("counted", "1700000000,1\n", "--timezone Asia/Tokyo").await;
    assert_eq!(rows, ["1700000000|1|2023-11-14 22:13:20+00"]);
    assert_eq!(site.rows_of("daily", "date,time\n190105,203615\n", "").await, ["190105|203615"]);
    assert_eq!(site.rows_of("fiscal", "year,v\n2001/02,1\n", "").await, ["2001/02|1"]);
    assert_eq!(site.rows_of("either", "date\n01022024\n", "").await, ["01022024"]);
    assert_eq!(site.rows_of("told", "date\n01022024\n", "--datestyle dmy").await, ["01022024|2024-02-01"]);

    let rows = site.rows_of("midnight", "7,20240131,0000\n7,20240131,0905\n", "").await;
    assert_eq!(rows, ["7|20240131|0000|2024-01-31 00:00:00+00", "7|20240131|0905|2024-01-31 09:05:00+00"]);
    let rows = site.rows_of("cycles", "7,1999,12,31,1.5\n7,2000,1,1,2.5\n", "").await;
    assert_eq!(rows, ["7|1999|12|31|1.5|1999-12-31", "7|2000|1|1|2.5|2000-01-01"]);
    assert_eq!(site.rows_of("sixties", "year,month\n65,1\n", "--first-year 1900").await, ["65|1|1965-01-01"]);
}

#[tokio::test]
async fn numbers_with_another_reading_give_no_time() {
    let site = LoadSite::start().await;
    let files = [
        "3344556677,1.5,1700000000000\n",
        "2014,3,1\n",
        "order_id,v\n20240131,1\n",
        "uptime,v\n1700000000,1\n",
        "hours_per_year,v\n2080,1\n",
        "fiscal_year,fiscal_quarter\n2016,1\n",
        "first_year,last_year\n2014,2016\n",
        "year,month\n65,1\n",
        "year,month\n1,1\n",
        "year,v\n14,1\n",
    ];
    for (index, contents) in files.into_iter().enumerate() {
        let row = contents.lines().last().unwrap().replace(',', "|");
        assert_eq!(site.rows_of(&format!("f{index}"), contents, "").await, [row]);
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM timescaledb_information.hypertables").await, "0");
}

#[tokio::test]
async fn the_first_days_of_months_show_the_order_of_dates() {
    let site = LoadSite::start().await;
    let european = "day\n01/01/2020\n01/04/2020\n01/07/2021\n01/10/2022\n";
    let american = "day\n01/01/2020\n04/01/2020\n07/01/2021\n10/01/2022\n";
    for (name, contents) in [("european", european), ("american", american)] {
        assert_eq!(site.rows_of(name, contents, "").await, ["2020-01-01", "2020-04-01", "2021-07-01", "2022-10-01"]);
    }

    site.write("brief", european.replace("2021", "2020").replace("2022", "2020"));
    site.assert_fails("brief", "--datestyle");
    site.write("yearly", "day\n10/01/2019\n10/01/2020\n10/01/2022\n");
    site.assert_fails("yearly", "--datestyle");
}

#[tokio::test]
async fn nanoseconds_get_a_column_of_their_own() {
    let site = LoadSite::start().await;
    let cases = [
        ("time,n\n2023-11-14T22:13:20.123456789Z,1\n", "", "20.123456+00|1|789"),
        ("time,n\n2023-11-14 23:13:20.9999999,1\n", "--timezone +01:00", "20.999999+00|1|900"),
        ("time,n\n1700000000000000065,1\n", "", "20+00|1|65"),
        ("time,n\n1700000000.123456789,1\n", "", "20.123456+00|1|789"),
        ("time,n\n1.700000000123456789e+09,1\n", "", "20.123456+00|1|789"),
        ("time,n\n17000000001234567e-7,1\n", "", "20.123456+00|1|700"),
        ("time,n\n1700000000123456789e-3,1\n", "", "20.123456+00|1|789"),
        ("time,n\n1.7000000001e9,1\n", "", "20.1+00|1"),
        ("time,n\n2023-11-14 22:13:20.123456789000,1\n", "", "20.123456+00|1|789"),
        ("time,n\n1700000000123.4567,1\n", "", "20.123456+00|1|700"),
        ("time,n\n2023-11-14T22:13:20.123456000Z,1\n", "", "20.123456+00|1"),
        ("time,n\n1700000000123456789,1\n", "--allow rounding", "20.123457+00|1"),
    ];
    for (index, (contents, flags, row)) in cases.into_iter().enumerate() {
        let rows = site.rows_of(&format!("f{index}"), contents, flags).await;
        assert_eq!(rows, [format!("2023-11-14 22:13:{row}")], "{contents}");
    }

    // pyarrow has written two columns of nanoseconds. Those of `whole` are whole microseconds.
    site.write("typed", include_bytes!("nanoseconds.parquet"));
    site.write("later", "at\n2023-11-14 22:13:22.000000001\n");
    site.load("typed");
    site.load("later --table typed");
    assert_eq!(
        site.sql.rows("SELECT at::time, whole::time, at_nanos FROM typed ORDER BY at").await,
        ["22:13:20.123456|00:00:00.000001|789", "22:13:21|-|0", "22:13:22|-|1"]
    );
}

#[tokio::test]
async fn times_within_one_second_are_no_constant() {
    let site = LoadSite::start().await;
    site.write("brief", "ts,ref_time\n1700000000.25,1600000000\n1700000000.75,1600000060\n");
    assert!(site.load("brief").stdout.contains("partition_column = 'ts'"));
}

#[tokio::test]
async fn a_time_within_nested_json_gets_a_column() {
    let site = LoadSite::start().await;
    let quakes = |ms: u64| format!(r#"{{"features": [{{"properties": {{"time": {ms}, "felt": "2024-01-31"}}}}]}}"#);
    site.rows_of("quakes", &quakes(1_700_000_000_000), "").await;
    site.rows_of("quakes", &quakes(1_700_000_001_000), "").await;
    let times = site.sql.rows("SELECT properties_time::time, properties -> 'time' FROM quakes ORDER BY 1").await;
    assert_eq!(times, ["22:13:20|1700000000000", "22:13:21|1700000001000"]);

    site.load("quakes --table felt --time properties.felt");
    site.load("quakes --table plain --plain");
    let columns = site.sql.rows("SELECT column_name FROM timescaledb_information.dimensions ORDER BY 1").await;
    assert_eq!(columns, ["properties_felt", "properties_time"]);
    assert_eq!(site.sql.rows(&format!("{TYPES} = 'plain'::regclass")).await, ["jsonb"]);

    let record = |day: u8| {
        format!(r#"{{"exported": "2024-02-01", "fields": {{"day": "2024-01-0{day}", "at": "2024-01-0{day} 10:00"}}}}"#)
    };
    site.write("records", record(1) + &record(2));
    assert!(site.load("records").stdout.contains("partition_column = 'fields_at'"));
}

#[tokio::test]
async fn an_expression_computes_any_other_time() {
    let site = LoadSite::start().await;
    let log = "d,c\n081109,003615\n181109,203615\n";
    let flags = "--time-expression to_timestamp(d||c,'YYMMDDHH24MISS')";
    let rows = site.rows_of("log", log, flags).await;
    assert_eq!(rows, ["081109|003615|2008-11-09 00:36:15+00", "181109|203615|2018-11-09 20:36:15+00"]);
    assert_eq!(site.sql.one("SELECT time_interval FROM timescaledb_information.dimensions").await, "365 days");
    assert_eq!(site.rows_of("log", &format!("{log}091109,010000\n"), flags).await.len(), 3);

    let rows = site.rows_of("replaced", "at,v\n5,1\n", "--time at --time-expression to_timestamp(at::int*60)").await;
    assert_eq!(rows, ["1970-01-01 00:05:00+00|1"]);
    site.write("gaps", "at,v\n5,1\n,2\n");
    site.assert_fails("gaps --time-expression to_timestamp(at)", "gaps, line 3: --time-expression gives NULL");
    site.assert_fails("gaps --time-expression other", "42703");
    assert_eq!(site.sql.one("SELECT to_regclass('gaps')").await, "-");
}

#[tokio::test]
async fn the_repeated_autumn_hour_keeps_its_rows_apart() {
    let site = LoadSite::start().await;
    let zone = "--timezone Europe/Berlin";
    let expression = format!("{zone} --time-expression to_timestamp(at,'YYYY-MM-DD_HH24hMI')");
    let cases = [
        ("01:30 02:00 02:30 02:00 02:30 03:00", "23:30 00:00 00:30 01:00 01:30 02:00"),
        ("03:00 02:30 02:00 02:30 02:00 01:30", "02:00 01:30 01:00 00:30 00:00 23:30"),
        ("01:00 01:00 02:00 02:00 02:00 02:00", "23:00 23:00 00:00 00:00 01:00 01:00"),
        ("02:00 02:00 03:00 01:00 02:00 02:00", "00:00 01:00 02:00 23:00 00:00 01:00"),
    ];
    for (index, (local, utc)) in cases.into_iter().enumerate() {
        let file = |header: &str, joint: &str, colon: &str| {
            let row = |(n, clock): (usize, &str)| format!("{n},2024-10-27{joint}{}\n", clock.replace(':', colon));
            format!("{header}\n{}", local.split(' ').enumerate().map(row).collect::<String>())
        };
        for (name, contents, flags) in [
            (format!("whole{index}"), file("n,time", " ", ":"), zone),
            (format!("parts{index}"), file("n,day,clock", ",", ":"), zone),
            (format!("computed{index}"), file("n,at", "_", "h"), &expression),
        ] {
            site.rows_of(&name, &contents, flags).await;
            let query = format!("SELECT string_agg(to_char(time, 'HH24:MI'), ' ' ORDER BY n) FROM {name}");
            assert_eq!(site.sql.one(&query).await, utc, "{contents}");
        }
    }

    let local =
        "COPY (SELECT timestamp '2024-10-27 02:00' AS time FROM generate_series(1, 2)) TO STDOUT (FORMAT parquet)";
    site.write("typed", copy_out(&site.sql, local).await);
    site.load(&format!("typed {zone} --type time=timestamptz"));
    assert_eq!(site.sql.one("SELECT max(time) - min(time) FROM typed").await, "01:00:00");

    for (name, time, fault) in [("autumn", "2024-10-27", "occurs twice"), ("spring", "2024-03-31", "does not occur")] {
        site.write(name, format!("time,n\n{time} 02:30,1\n"));
        site.assert_fails(&format!("{name} {zone}"), &format!("line 2, column time: this time {fault}"));
        site.load(&format!("{name} {zone} --clock-change earlier"));
        site.load(&format!("{name} {zone} --clock-change later --again"));
        assert_eq!(site.sql.rows(&format!("SELECT time::time FROM {name} ORDER BY 1")).await, ["00:30:00", "01:30:00"]);
    }
}

#[tokio::test]
async fn a_declared_type_wins_over_a_guess() {
    let site = LoadSite::start().await;
    let numbers = "812000000::int8 AS response_time_ns, 1700000000::int8 AS created_at";
    for (name, time, types) in [
        ("timed", "now() AS at,", &["timestamp with time zone", "bigint", "bigint"][..]),
        ("untimed", "", &["bigint", "timestamp with time zone"]),
    ] {
        site.write(
            name,
            copy_out(&site.sql, &format!("COPY (SELECT {time} {numbers}) TO STDOUT (FORMAT parquet)")).await,
        );
        site.load(name);
        assert_eq!(site.sql.rows(&format!("{TYPES} = '{name}'::regclass ORDER BY attnum")).await, types);
    }

    site.write("first", "time,n\n1700000000,1\n");
    site.write("second", "1700000001,2\n");
    site.load("first second --table split");
    assert_eq!(site.sql.one("SELECT max(time) - min(time) FROM split").await, "00:00:01");

    site.write(
        "keyed/year=2024/month=2/day=3/a",
        copy_out(&site.sql, "COPY (SELECT 4 AS hour) TO STDOUT (FORMAT parquet)").await,
    );
    site.load("keyed");
    assert_eq!(site.sql.one("SELECT time FROM keyed").await, "2024-02-03 04:00:00+00");
}
