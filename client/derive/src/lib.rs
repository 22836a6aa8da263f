//! `#[derive(Row)]`, which `meridian_client` exports and documents.

use proc_macro::TokenStream;
use quote::quote;
use syn::ext::IdentExt;
use syn::{Data, DeriveInput, Error, Field, LitStr, parse_macro_input};

/// Maps each field of a struct to the column of the same name, or to the one in `#[meridian(rename = "...")]`.
#[proc_macro_derive(Row, attributes(meridian))]
pub fn derive_row(input: TokenStream) -> TokenStream {
    expand(&parse_macro_input!(input as DeriveInput)).unwrap_or_else(|error| error.to_compile_error().into())
}

fn expand(input: &DeriveInput) -> syn::Result<TokenStream> {
    let fields = match &input.data {
        Data::Struct(data) if !data.fields.is_empty() => &data.fields,
        _ => return Err(Error::new_spanned(&input.ident, "a row is a struct with at least one field")),
    };
    // All instances of a generic struct would share the static schema.
    if let Some(parameter) = input.generics.type_params().next() {
        return Err(Error::new_spanned(parameter, "a row cannot have type parameters"));
    }
    let columns = fields.iter().map(column_name).collect::<syn::Result<Vec<_>>>()?;
    let types = fields.iter().map(|field| &field.ty);
    let (members, positions) = (fields.members(), 0..fields.len());
    let name = &input.ident;
    let (parameters, arguments, bounds) = input.generics.split_for_impl();
    let (arrow, value) = (quote!(::meridian_client::arrow), quote!(::meridian_client::Value));
    let implementation = quote! {
        impl #parameters ::meridian_client::Row for #name #arguments #bounds {
            fn schema() -> &'static #arrow::datatypes::SchemaRef {
                static SCHEMA: ::std::sync::OnceLock<#arrow::datatypes::SchemaRef> = ::std::sync::OnceLock::new();
                SCHEMA.get_or_init(|| ::std::sync::Arc::new(#arrow::datatypes::Schema::new(::std::vec![
                    #(#arrow::datatypes::Field::new(#columns, <#types as #value>::data_type(), true)),*
                ])))
            }

            fn append(&self, columns: &mut [::std::boxed::Box<dyn #arrow::array::ArrayBuilder>]) -> usize {
                #(#value::append(::std::option::Option::Some(&self.#members), &mut *columns[#positions]))+*
            }
        }
    };
    Ok(implementation.into())
}

fn column_name(field: &Field) -> syn::Result<String> {
    let mut name = field.ident.as_ref().map(|name| name.unraw().to_string());
    for attribute in field.attrs.iter().filter(|attribute| attribute.path().is_ident("meridian")) {
        attribute.parse_nested_meta(|option| {
            if !option.path.is_ident("rename") {
                return Err(option.error("expected `rename = \"column\"`"));
            }
            name = Some(option.value()?.parse::<LitStr>()?.value());
            Ok(())
        })?;
    }
    name.ok_or_else(|| Error::new_spanned(field, "a field of a row needs a name"))
}
