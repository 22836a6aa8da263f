//! Errors for unknown functions and types. The names of PostgreSQL's functions tell one that is not supported yet
//! from a misspelt name.

use meridian_proto::sqlstate::UNDEFINED_OBJECT;

use crate::error::SqlError;

/// Functions of PostgreSQL 15 that statements call. Functions that only implement types, operators and encodings are
/// left out.
const NAMES: &str = "abbrev abs acldefault aclexplode acos acosd acosh age area array_agg array_dims array_fill array_length \
    array_lower array_ndims array_position array_positions array_remove array_replace array_to_json array_to_string \
    array_to_tsvector array_upper ascii asin asind asinh atan atan2 atan2d atand atanh avg bit_and bit_count \
    bit_length bit_or bit_xor bool_and bool_or box btrim cardinality cbrt ceil ceiling center char_length \
    character_length chr circle clock_timestamp col_description concat concat_ws convert convert_from convert_to \
    corr cos cosd cosh cot cotd count covar_pop covar_samp cume_dist current_database current_query current_schema \
    current_schemas current_setting current_user currval cursor_to_xml cursor_to_xmlschema database_to_xml \
    database_to_xml_and_xmlschema database_to_xmlschema date_bin date_part date_trunc datemultirange daterange \
    decode degrees dense_rank diagonal div encode enum_first enum_last enum_range every exp extract factorial family \
    first_value floor format format_type gcd gen_random_uuid generate_series generate_subscripts get_bit get_byte \
    get_current_ts_config getdatabaseencoding getpgusername has_any_column_privilege has_column_privilege \
    has_database_privilege has_foreign_data_wrapper_privilege has_function_privilege has_language_privilege \
    has_parameter_privilege has_schema_privilege has_sequence_privilege has_server_privilege has_table_privilege \
    has_tablespace_privilege has_type_privilege height host hostmask inet_client_addr inet_client_port \
    inet_server_addr inet_server_port initcap int4multirange int4range int8multirange int8range is_normalized \
    isempty isfinite json_agg json_array_elements json_array_elements_text json_array_length json_build_array \
    json_build_object json_each json_each_text json_object json_object_agg json_object_keys json_populate_record \
    json_populate_recordset json_strip_nulls json_to_record json_to_recordset json_to_tsvector json_typeof jsonb_agg \
    jsonb_array_elements jsonb_array_elements_text jsonb_array_length jsonb_build_array jsonb_build_object \
    jsonb_each jsonb_each_text jsonb_insert jsonb_object jsonb_object_agg jsonb_object_keys jsonb_path_exists \
    jsonb_path_exists_tz jsonb_path_match jsonb_path_match_tz jsonb_path_query jsonb_path_query_array \
    jsonb_path_query_array_tz jsonb_path_query_first jsonb_path_query_first_tz jsonb_path_query_tz \
    jsonb_populate_record jsonb_populate_recordset jsonb_pretty jsonb_set jsonb_set_lax jsonb_strip_nulls \
    jsonb_to_record jsonb_to_recordset jsonb_to_tsvector jsonb_typeof justify_days justify_hours justify_interval \
    lag last_value lastval lcm lead left length like like_escape line ln log log10 lower lower_inc lower_inf lpad \
    ltrim macaddr8_set7bit make_date make_interval make_time make_timestamp make_timestamptz makeaclitem masklen max \
    md5 min min_scale mod mode multirange netmask network nextval normalize now nth_value ntile num_nonnulls \
    num_nulls nummultirange numnode numrange obj_description octet_length oidvectortypes overlaps overlay \
    parse_ident percent_rank percentile_cont percentile_disc pg_advisory_lock pg_advisory_lock_shared \
    pg_advisory_unlock pg_advisory_unlock_all pg_advisory_unlock_shared pg_advisory_xact_lock \
    pg_advisory_xact_lock_shared pg_available_extension_versions pg_available_extensions pg_backend_pid \
    pg_backup_start pg_backup_stop pg_blocking_pids pg_cancel_backend pg_char_to_encoding pg_client_encoding \
    pg_collation_actual_version pg_collation_for pg_collation_is_visible pg_column_compression \
    pg_column_is_updatable pg_column_size pg_conf_load_time pg_config pg_control_checkpoint pg_control_init \
    pg_control_recovery pg_control_system pg_conversion_is_visible pg_copy_logical_replication_slot \
    pg_copy_physical_replication_slot pg_create_logical_replication_slot pg_create_physical_replication_slot \
    pg_create_restore_point pg_current_logfile pg_current_snapshot pg_current_wal_flush_lsn \
    pg_current_wal_insert_lsn pg_current_wal_lsn pg_current_xact_id pg_current_xact_id_if_assigned \
    pg_database_collation_actual_version pg_database_size pg_describe_object pg_drop_replication_slot \
    pg_encoding_max_length pg_encoding_to_char pg_export_snapshot pg_extension_update_paths pg_filenode_relation \
    pg_function_is_visible pg_get_backend_memory_contexts pg_get_catalog_foreign_keys pg_get_constraintdef \
    pg_get_expr pg_get_function_arg_default pg_get_function_arguments pg_get_function_identity_arguments \
    pg_get_function_result pg_get_function_sqlbody pg_get_functiondef pg_get_indexdef pg_get_keywords \
    pg_get_object_address pg_get_partition_constraintdef pg_get_partkeydef pg_get_publication_tables pg_get_ruledef \
    pg_get_serial_sequence pg_get_shmem_allocations pg_get_statisticsobjdef pg_get_statisticsobjdef_columns \
    pg_get_statisticsobjdef_expressions pg_get_triggerdef pg_get_userbyid pg_get_viewdef \
    pg_get_wal_replay_pause_state pg_get_wal_resource_managers pg_has_role pg_hba_file_rules \
    pg_import_system_collations pg_index_column_has_property pg_index_has_property pg_indexam_has_property \
    pg_indexam_progress_phasename pg_indexes_size pg_is_in_recovery pg_is_other_temp_schema pg_is_wal_replay_paused \
    pg_jit_available pg_last_committed_xact pg_last_wal_receive_lsn pg_last_wal_replay_lsn \
    pg_last_xact_replay_timestamp pg_listening_channels pg_log_backend_memory_contexts pg_my_temp_schema \
    pg_notification_queue_usage pg_notify pg_operator_is_visible pg_options_to_table pg_partition_ancestors \
    pg_partition_root pg_partition_tree pg_postmaster_start_time pg_promote pg_read_binary_file pg_read_file \
    pg_read_file_old pg_relation_filenode pg_relation_filepath pg_relation_is_updatable pg_relation_size \
    pg_reload_conf pg_rotate_logfile pg_rotate_logfile_old pg_safe_snapshot_blocking_pids pg_sequence_last_value \
    pg_sequence_parameters pg_settings_get_flags pg_size_bytes pg_size_pretty pg_sleep pg_sleep_for pg_sleep_until \
    pg_snapshot_xip pg_snapshot_xmax pg_snapshot_xmin pg_stat_clear_snapshot pg_stat_file pg_stat_force_next_flush \
    pg_stat_have_stats pg_stat_reset pg_stat_reset_replication_slot pg_stat_reset_shared \
    pg_stat_reset_single_function_counters pg_stat_reset_single_table_counters pg_stat_reset_slru \
    pg_stat_reset_subscription_stats pg_statistics_obj_is_visible pg_switch_wal pg_table_is_visible pg_table_size \
    pg_tablespace_databases pg_tablespace_location pg_tablespace_size pg_terminate_backend pg_timezone_abbrevs \
    pg_timezone_names pg_total_relation_size pg_trigger_depth pg_try_advisory_lock pg_try_advisory_lock_shared \
    pg_try_advisory_xact_lock pg_try_advisory_xact_lock_shared pg_ts_config_is_visible pg_ts_dict_is_visible \
    pg_ts_parser_is_visible pg_ts_template_is_visible pg_type_is_visible pg_typeof pg_visible_in_snapshot \
    pg_xact_commit_timestamp pg_xact_commit_timestamp_origin pg_xact_status phraseto_tsquery pi plainto_tsquery \
    point polygon position pow power query_to_xml query_to_xml_and_xmlschema query_to_xmlschema querytree \
    quote_ident quote_literal quote_nullable radians radius random range_agg range_intersect_agg range_merge rank \
    regexp_count regexp_instr regexp_like regexp_match regexp_matches regexp_replace regexp_split_to_array \
    regexp_split_to_table regexp_substr regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope regr_sxx \
    regr_sxy regr_syy repeat replace reverse right round row_number row_security_active row_to_json rpad rtrim scale \
    schema_to_xml schema_to_xml_and_xmlschema schema_to_xmlschema session_user set_bit set_byte set_config \
    set_masklen setseed setval setweight sha224 sha256 sha384 sha512 shobj_description sign similar_escape \
    similar_to_escape sin sind sinh slope split_part sqrt statement_timestamp stddev stddev_pop stddev_samp \
    string_agg string_to_array string_to_table strip strpos substr substring sum table_to_xml \
    table_to_xml_and_xmlschema table_to_xmlschema tan tand tanh text timeofday timestamp timestamptz timezone \
    to_ascii to_char to_date to_hex to_json to_jsonb to_number to_regclass to_regcollation to_regnamespace \
    to_regoper to_regoperator to_regproc to_regprocedure to_regrole to_regtype to_timestamp to_tsquery to_tsvector \
    transaction_timestamp translate trim_array trim_scale trunc ts_debug ts_delete ts_filter ts_headline ts_lexize \
    ts_parse ts_rank ts_rank_cd ts_rewrite ts_stat ts_token_type tsmultirange tsrange tstzmultirange tstzrange \
    tsvector_to_array txid_current txid_current_if_assigned txid_current_snapshot txid_snapshot_xip \
    txid_snapshot_xmax txid_snapshot_xmin txid_status txid_visible_in_snapshot unistr unnest upper upper_inc \
    upper_inf var_pop var_samp variance version websearch_to_tsquery width width_bucket xml_is_well_formed \
    xml_is_well_formed_content xml_is_well_formed_document xmlagg xmlcomment xmlexists xmlvalidate xpath \
    xpath_exists";

/// A feature that Meridian lacks wholly or in part. Each list has names with spaces between them.
struct MissingFeature {
    name: &'static str,
    extensions: &'static str,
    functions: &'static str,
    types: &'static str,
    /// The hint that says what to use instead.
    instead: &'static str,
}

pub const INSTEAD_OF_TEXT_SEARCH: &str = "Search with LIKE, ILIKE or a regular expression.";

const FEATURES: [MissingFeature; 7] = [
    MissingFeature {
        name: "pgcrypto",
        extensions: "",
        functions: "armor crypt dearmor decrypt decrypt_iv encrypt encrypt_iv gen_salt pgp_armor_headers pgp_key_id \
            pgp_pub_decrypt pgp_pub_decrypt_bytea pgp_pub_encrypt pgp_pub_encrypt_bytea pgp_sym_decrypt \
            pgp_sym_decrypt_bytea pgp_sym_encrypt pgp_sym_encrypt_bytea",
        types: "",
        instead: "Of pgcrypto, Meridian has digest, hmac, gen_random_bytes and gen_random_uuid.",
    },
    MissingFeature {
        name: "pg_trgm",
        extensions: "",
        functions: "set_limit show_limit show_trgm similarity similarity_dist similarity_op strict_word_similarity \
            strict_word_similarity_op word_similarity word_similarity_op",
        types: "gtrgm",
        instead: "Of pg_trgm, Meridian accepts only the indexes. Search with LIKE, ILIKE or a regular expression.",
    },
    MissingFeature {
        name: "btree_gist",
        extensions: "",
        functions: "cash_dist date_dist float4_dist float8_dist int2_dist int4_dist int8_dist interval_dist oid_dist \
            time_dist ts_dist tstz_dist",
        types: "",
        instead: "Of btree_gist, Meridian accepts only the indexes. For a distance, subtract the two values.",
    },
    MissingFeature {
        name: "PostGIS",
        extensions: "postgis postgis_raster postgis_sfcgal postgis_tiger_geocoder postgis_topology",
        functions: "addgeometrycolumn postgis_full_version postgis_lib_version postgis_version st_area st_asbinary \
            st_asgeojson st_astext st_buffer st_contains st_distance st_dwithin st_geogfromtext st_geomfromgeojson \
            st_geomfromtext st_intersects st_makeline st_makepoint st_point st_setsrid st_transform st_within st_x st_y",
        types: "box2d box3d geography geometry raster",
        instead: "Store coordinates in columns of double precision, or shapes as GeoJSON in jsonb.",
    },
    MissingFeature {
        name: "pgvector",
        extensions: "vector vectorscale",
        functions: "cosine_distance inner_product l1_distance l2_distance l2_normalize vector_dims vector_norm",
        types: "halfvec sparsevec vector",
        instead: "Store an embedding as real[]. Meridian has no search for the nearest neighbours.",
    },
    MissingFeature {
        name: "ltree",
        extensions: "ltree",
        functions: "lca ltree2text nlevel subltree subpath text2ltree",
        types: "lquery ltree ltxtquery",
        instead: "Store a path as text or text[], and find its descendants with starts_with or @>.",
    },
    MissingFeature {
        name: "text search",
        extensions: "dict_int dict_xsyn",
        functions: "array_to_tsvector get_current_ts_config json_to_tsvector jsonb_to_tsvector numnode \
            phraseto_tsquery plainto_tsquery querytree setweight to_tsquery to_tsvector ts_debug ts_delete ts_filter \
            ts_headline ts_lexize ts_parse ts_rank ts_rank_cd ts_rewrite ts_stat ts_token_type tsvector_to_array \
            websearch_to_tsquery",
        types: "regconfig regdictionary tsquery tsvector",
        instead: INSTEAD_OF_TEXT_SEARCH,
    },
];

/// Types of PostgreSQL 15 that no value can have here.
const TYPES: &str = "box circle jsonpath line lseg macaddr macaddr8 money path pg_lsn point polygon xml";

impl MissingFeature {
    fn error(&self, kind: &str, name: &str) -> SqlError {
        SqlError::unsupported(format!("{kind} {name} of {} is not supported", self.name)).with_hint(self.instead)
    }
}

/// The error for a function that Meridian lacks; `None` if PostgreSQL and its usual extensions lack it too.
pub fn is_missing(name: &str) -> Option<SqlError> {
    if let Some(feature) = FEATURES.iter().find(|feature| lists(feature.functions, name)) {
        return Some(feature.error("function", name));
    }
    lists(NAMES, name).then(|| {
        SqlError::unsupported(format!("function {name} is not supported yet"))
            .with_hint("PostgreSQL has this function, Meridian does not. No cast will help.")
    })
}

/// The error for a binary operator that only an extension has.
pub fn missing_operator(symbol: &str, is_of_texts: bool) -> Option<SqlError> {
    let (name, symbols) = match is_of_texts {
        true => ("pg_trgm", "% <% %> <<% %>> <-> <<-> <->> <<<-> <->>>"),
        false => ("btree_gist", "<->"),
    };
    let feature = FEATURES.iter().find(|feature| feature.name == name && lists(symbols, symbol))?;
    Some(feature.error("operator", symbol))
}

/// The error for a type that Meridian lacks; `None` if PostgreSQL lacks it too. The name may have a length.
pub fn missing_type(name: &str) -> Option<SqlError> {
    let name = name.to_ascii_lowercase();
    let bare = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    let word = bare.split([' ', '(']).next()?;
    if let Some(feature) = FEATURES.iter().find(|feature| lists(feature.types, word)) {
        return Some(feature.error("type", word));
    }
    lists(TYPES, word).then(|| SqlError::unsupported(format!("type {word} is not supported")))
}

/// The error of CREATE EXTENSION for an extension that is not built in.
pub fn missing_extension(name: &str) -> SqlError {
    let feature = FEATURES.iter().find(|feature| lists(feature.extensions, name));
    SqlError::unsupported(format!("extension \"{name}\" is not available"))
        .with_hint(feature.map_or("The view pg_available_extensions lists those that are.", |feature| feature.instead))
}

pub fn unknown_type(name: &str) -> SqlError {
    let name = name.to_ascii_lowercase();
    SqlError::new(UNDEFINED_OBJECT, format!("type \"{}\" does not exist", name.trim_matches('"')))
}

fn lists(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|known| known == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_postgresql_functions_are_unsupported() {
        assert_eq!(is_missing("xpath").unwrap().message, "function xpath is not supported yet");
        assert_eq!(is_missing("to_chars"), None);
    }
}
